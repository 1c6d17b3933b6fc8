package conf

import (
	"fmt"
	"hash/crc32"
	"regexp"
	"strings"
	"time"
)

// This file parses the timezone key. All hosts of a cluster must use the same zone, but may have
// different names for it, so zones are compared by their UTC offsets.

// The comparison of time zones covers these years. The range is fixed so that
// the result does not depend on a host's clock. It leaves out older history, in
// which zones such as Asia/Shanghai and UTC-8 differ.
const (
	firstZoneYear = 2015
	lastZoneYear  = 2037
)

var (
	// zoneValue matches a name with an optional comment: "Asia/Shanghai (CST, +0800)".
	zoneValue = regexp.MustCompile(`^([\w/+:-]+)\s*(\([^()]*\))?$`)
	// posixZone matches a fixed offset such as UTC-8 or CST-08:00.
	posixZone = regexp.MustCompile(`^[A-Za-z]{3,}([+-])0?(\d{1,2})(:00)?$`)
)

// ZoneName returns the IANA name for a time zone as taos.cfg or TZ spells it.
// An offset has the POSIX sign, as in TDengine: UTC-8 is eight hours east of
// Greenwich and becomes Etc/GMT-8. ZoneName does not check that the zone exists.
func ZoneName(value string) (string, error) {
	if m := zoneValue.FindStringSubmatch(value); m != nil {
		name := posixZone.ReplaceAllString(m[1], "Etc/GMT$1$2")
		if !strings.Contains(name, ":") {
			return name, nil
		}
	}
	return "", fmt.Errorf("%q is not a time zone name, such as Europe/Berlin, or an offset in whole hours, such as UTC-8", value)
}

// ZoneName returns the name of the zone in force, which may be the machine's. It is empty if that has no name.
func (c Config) ZoneName() string {
	if c.Timezone != "" || c.Zone == nil || c.Zone.String() == "Local" {
		return c.Timezone
	}
	return c.Zone.String()
}

// describeZone returns the name of zone and, in parentheses, its UTC offsets:
// "Asia/Tokyo (+0900)". If the offset changes, a checksum of the changes follows.
func describeZone(zone *time.Location) string {
	var changes []byte
	day := time.Date(firstZoneYear, time.January, 1, 0, 0, 0, 0, time.UTC).In(zone)
	_, last := day.Zone()
	offsets := day.Format("-0700")
	for ; day.UTC().Year() <= lastZoneYear; day = day.Add(24 * time.Hour) {
		if _, offset := day.Zone(); offset != last {
			start, _ := day.ZoneBounds()
			changes, last = fmt.Appendln(changes, start.Unix(), offset), offset
			if text := day.Format("-0700"); !strings.Contains(offsets, text) {
				offsets += "/" + text
			}
		}
	}
	if len(changes) > 0 {
		offsets += fmt.Sprintf(", rules %08x", crc32.ChecksumIEEE(changes))
	}
	return fmt.Sprintf("%s (%s)", zone, offsets)
}

// SameValue reports whether two values of the Variable called name have the
// same effect. Time zones do if their offsets are equal, whatever their names.
func SameValue(name, a, b string) bool {
	_, offsetsA, described := strings.Cut(a, " (")
	_, offsetsB, _ := strings.Cut(b, " (")
	return a == b || name == "timezone" && described && offsetsA == offsetsB
}
