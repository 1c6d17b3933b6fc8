// Package lint checks the source tree itself, such as which packages may import each other and that
// every package has a doc comment, and the script that runs the stages of a check. It contains only tests.
package lint
