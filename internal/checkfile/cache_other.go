//go:build !linux

package checkfile

// DropCache does nothing, because only Linux can forget the cached content of a file.
func DropCache(string) error { return nil }
