package record

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// Uptime returns an ID of this boot of the machine, and the time since the boot. It is comparable between processes.
func Uptime() (boot string, _ time.Duration, _ error) {
	boot, bootErr := readBootID()
	var now unix.Timespec
	if err := errors.Join(bootErr, unix.ClockGettime(unix.CLOCK_MONOTONIC, &now)); err != nil {
		return "", 0, fmt.Errorf("read the uptime: %w", err)
	}
	return boot, time.Duration(now.Nano()), nil
}
