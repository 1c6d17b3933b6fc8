// Package lint checks the source tree itself, such as which packages may import each other and that
// every package has a doc comment. It contains only tests.
package lint
