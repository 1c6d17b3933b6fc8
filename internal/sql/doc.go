// Package sql parses one SQL statement into a typed syntax tree. The values of an INSERT bypass
// the tree and are parsed directly into columns; see Insert.
//
// The package has no access to the catalog or the clock. The caller supplies the columns of a
// table, the current time and the time zone. The package starts no goroutines and opens no files.
package sql
