package clock

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
)

// This file stores two times in the data directory, each as an hlc.Timestamp in a checksummed file.
//
// The trusted time lets a restart detect a jump. But two hosts with dead batteries wake up with the
// same wrong time and confirm each other, as does a time server without a battery. The host therefore
// also keeps the former time, from which the trusted time has jumped. It serves only the certificates and the alarm.

const (
	fileName       = "clock"
	formerFileName = "clock-former"

	// minFormerJump is the smallest jump that leaves a former time. A certificate tolerates twice as much anyway.
	minFormerJump = 15 * 24 * time.Hour
	// maxFormerAge limits how far the former time may be behind the trusted one. A larger jump ahead usually
	// corrects a clock that was never set, and Apple's devices refuse a certificate that spans over 825 days.
	maxFormerAge = 365 * 24 * time.Hour
)

var fileMagic = checkfile.Magic{'T', 'A', 'R', 'C', 'L', 'C', 'K', '1'}

// TrustedTimes returns the times that may be the real one if the wall clock is wrong: the last trusted time
// that a Guard has saved in dir, and then the former one. It omits a time that is missing or unreadable.
func TrustedTimes(dir string) []time.Time {
	trusted, err := readTime(filepath.Join(dir, fileName))
	if err != nil {
		return nil
	}
	former := readFormer(dir)
	if trusted.Sub(former) > maxFormerAge {
		return []time.Time{trusted}
	}
	return []time.Time{trusted, former}
}

// saveTrusted replaces the trusted time in dir. After a large jump, the replaced time becomes the former
// one, unless that is later already. The correction of a dead battery thus leaves the right time there.
func saveTrusted(dir string, trusted time.Time) error {
	path, formerPath := filepath.Join(dir, fileName), filepath.Join(dir, formerFileName)
	replaced, err := readTime(path)
	jumped := err == nil && trusted.Sub(replaced).Abs() >= minFormerJump
	if jumped && replaced.After(readFormer(dir)) {
		if err := writeTime(formerPath, replaced); err != nil {
			return err
		}
	}
	return writeTime(path, trusted)
}

// readFormer returns the former time in dir, or the zero time if that is missing or unreadable.
func readFormer(dir string) time.Time {
	former, _ := readTime(filepath.Join(dir, formerFileName)) // zero after an error
	return former
}

// forgetFormer removes the former time in dir, if there is one.
func forgetFormer(dir string) error {
	err := os.Remove(filepath.Join(dir, formerFileName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func readTime(path string) (time.Time, error) {
	content, err := checkfile.Read(path, fileMagic)
	if err != nil {
		return time.Time{}, err
	}
	if len(content) != 8 {
		return time.Time{}, fmt.Errorf("read %s: it has %d bytes instead of 8", path, len(content))
	}
	return hlc.Timestamp(binary.BigEndian.Uint64(content)).Time(), nil
}

func writeTime(path string, t time.Time) error {
	return checkfile.Write(path, fileMagic, binary.BigEndian.AppendUint64(nil, uint64(hlc.At(t))))
}
