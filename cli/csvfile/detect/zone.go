package detect

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
)

// This file reads the time zone in the name of a time column, such as "Date Time, GMT-07:00".

var (
	// universal matches UTC or GMT as a word, an optional offset, and the rest of the name.
	universal = regexp.MustCompile(`(?:(?i:(?:^|\PL)(?:utc|gmt))|\p{Ll}UTC)` +
		`(?: ?([-+−–]) ?(\d\d?)(?::?(\d\d))?)?h?($|\PL.*|\p{Lu}\p{Ll}.*)`)
	bareOffset = regexp.MustCompile(`[(\[ ]([-+−–])(\d\d):?(\d\d)(.*)`)
	zonePath   = regexp.MustCompile(`\p{Lu}\p{Ll}+(/\p{Lu}[\pL\d_+-]+)+`)

	// abbreviation matches a common name of a zone, such as CET, EDT, MESZ or Eastern Standard Time.
	abbreviation = regexp.MustCompile(`(?i)(^|\PL)([cew]es?t|mes?z|a?[aecmpw][sdp]t|[bhijk]st|nz[sd]t|msk|` +
		`(standard|daylight|summer) time)($|\PL)`)
)

// A StatedZone is the time zone in the name of a time column. The zero value means none.
type StatedZone struct {
	Name string         // of the column
	Zone *time.Location // nil if the name leaves the zone open
}

// zoneIn returns the time zone in name, if any.
func zoneIn(name string) StatedZone {
	if zone, err := convert.ParseZone(zonePath.FindString(name)); err == nil && zonePath.MatchString(name) {
		return StatedZone{name, zone}
	}

	// An abbreviation may belong to several zones, and many files keep it while they change to summer time.
	if abbreviation.MatchString(name) {
		return StatedZone{Name: name}
	}

	match := universal.FindStringSubmatch(name)
	if match == nil {
		match = bareOffset.FindStringSubmatch(name)
	}
	if match == nil {
		return StatedZone{}
	}
	sign, hours, minutes, rest := strings.NewReplacer("−", "-", "–", "-").Replace(match[1]), match[2], cmp.Or(match[3], "00"), match[4]
	if sign == "" {
		return StatedZone{name, time.UTC}
	}

	// Windows calls a zone with summer time "(UTC+01:00) Amsterdam, Berlin", so only an offset at the end is certain.
	zone, err := convert.ParseZone(fmt.Sprintf("%s%02s:%s", sign, hours, minutes))
	if err != nil || strings.Trim(rest, ")] ") != "" {
		return StatedZone{Name: name}
	}
	return StatedZone{name, zone}
}

// IsOpen reports whether the name mentions a zone without determining it.
func (z StatedZone) IsOpen() bool { return z.Name != "" && z.Zone == nil }
