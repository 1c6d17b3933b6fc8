package exec

import "runtime"

// growStack enlarges the stack of a new goroutine to the 16 KiB that a scan needs. The runtime would
// otherwise do so in several steps deep within the operators, and adjust every frame each time.
//
//go:noinline
func growStack() {
	var frame [10 << 10]byte
	runtime.KeepAlive(&frame)
}
