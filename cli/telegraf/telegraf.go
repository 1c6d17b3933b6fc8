// Package telegraf holds what differs between the releases of Telegraf. All of it concerns MQTT.
//
//	release        after an outage of the broker   retained messages                variables are replaced
//	before 1.38    stalls until it is restarted    are stored once                  before the file is parsed
//	1.38 to 1.40   reconnects                      are stored at each connection    in the parsed texts
//	from 1.41      reconnects                      can be omitted                   in the parsed texts
package telegraf

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// A Version is the minor number of a release of Telegraf 1, such as 41 for 1.41.0. Zero means unknown.
type Version int

const (
	subscribesAgain Version = 38
	omitsRetained   Version = 41 // older releases refuse a file with the key omit_retained

	// DefaultVersion is the Version that a new file needs, unless a flag names an older one.
	DefaultVersion = omitsRetained
)

// NoMQTT is what a file without an input for MQTT announces instead of a Version.
const NoMQTT = "no"

var versionText = regexp.MustCompile(`^v?1\.([1-9]\d{1,2})(\.\d+\S*)?$`)

// ParseVersion parses a text such as 1.41 or 1.41.0.
func ParseVersion(text string) (Version, error) {
	match := versionText.FindStringSubmatch(text)
	if match == nil {
		return 0, errors.New("--telegraf-version needs the number that telegraf --version prints, such as 1.37")
	}
	minor, err := strconv.Atoi(match[1])
	return Version(minor), err
}

// String returns a text such as 1.41.
func (v Version) String() string { return fmt.Sprintf("1.%d", int(v)) }

// Stalls reports whether the release needs regular restarts.
func (v Version) Stalls() bool { return v < subscribesAgain }

// OmitsRetained reports whether the release knows the key omit_retained.
func (v Version) OmitsRetained() bool { return v >= omitsRetained }

// Range describes the releases that need the same file as v.
func (v Version) Range() string {
	switch {
	case v.Stalls():
		return fmt.Sprintf("%s or earlier", subscribesAgain-1)
	case v.OmitsRetained():
		return fmt.Sprintf("%s or later", omitsRetained)
	}
	return fmt.Sprintf("%s to %s", subscribesAgain, omitsRetained-1)
}

// NeedsRenewal reports whether a collector runs a release for which its file was not made. The arguments are the columns
// telegraf and mqtt_for of SHOW SENDERS. A file from before 0.9.0 does not say whether it reads MQTT, so it may.
func NeedsRenewal(running, madeFor string) bool {
	version, err := ParseVersion(running)
	if err != nil || madeFor == NoMQTT {
		return false
	}
	fileVersion, _ := ParseVersion(madeFor) // zero has the range of those older files
	return version.Range() != fileVersion.Range()
}

const (
	earlyDollar = `\u0024` // it hides a dollar sign from a release that replaces variables before it parses the file
	lateDollar  = "$$"
)

// Literal escapes the dollar signs in quoted TOML. Telegraf would replace ${NAME} by a variable of its environment.
func (v Version) Literal(quoted string) string {
	if v.Stalls() {
		return strings.ReplaceAll(quoted, "$", earlyDollar)
	}
	return strings.ReplaceAll(quoted, "$", lateDollar)
}

// RenewDollars replaces the escapes of Literal that the release would ignore. Earlier releases understand both kinds.
func (v Version) RenewDollars(text string) string {
	if v.Stalls() {
		return text
	}
	return strings.ReplaceAll(text, earlyDollar, lateDollar)
}

// RestartFile is the file that RestartAdvice creates.
const RestartFile = "/etc/systemd/system/telegraf.service.d/tnode.conf"

// RestartAdvice returns the remedy for a release that stalls, with prefix before each line. The interval is
// shorter than the MAX_SILENCE of a new database.
func (Version) RestartAdvice(prefix string) string {
	return prefix + "Telegraf stalls after an outage of the broker until it is restarted. Let systemd do that regularly:\n" +
		prefix + `  printf '[Service]\nRestart=always\nRuntimeMaxSec=10min\n' | ` +
		`install -D -m 644 /dev/stdin ` + RestartFile + ` && systemctl daemon-reload`
}

// Advice returns what the user of a file for MQTT must know about the release.
func (v Version) Advice() string {
	text := fmt.Sprintf("This file needs Telegraf %s. For another release, use --telegraf-version.\n", v.Range())
	switch {
	case v.Stalls():
		return text + v.RestartAdvice("")
	case v.OmitsRetained():
		return text + "A value that the broker has retained from before Telegraf's first start is not stored."
	}
	return text + fmt.Sprintf("Warning: at each start and each reconnection, these releases store every retained message again. "+
		"Upgrade Telegraf to %s, and then run tnode collector renew.", omitsRetained)
}
