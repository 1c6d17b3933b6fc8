// Package version identifies the build of the program, which distinguishes binaries during an
// upgrade. This is not the version of the SQL dialect, which SERVER_VERSION() returns.
package version

import "runtime/debug"

// build is set by the linker. "make build" sets it to the output of git describe.
var build string

// Build returns the version set by the linker, or else the VCS revision recorded by the go
// command, or else "devel".
func Build() string {
	if build != "" {
		return build
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "devel"
	}
	return fromBuildSettings(info.Settings)
}

// revisionDigits is the length of a revision prefix that is unambiguous in this repository.
const revisionDigits = 12

func fromBuildSettings(settings []debug.BuildSetting) string {
	name, changed := "devel", ""
	for _, s := range settings {
		switch {
		case s.Key == "vcs.revision" && len(s.Value) >= revisionDigits:
			name = "devel-" + s.Value[:revisionDigits]
		case s.Key == "vcs.modified" && s.Value == "true":
			changed = "-dirty"
		}
	}
	if name == "devel" {
		return name // "-dirty" is meaningless without a revision
	}
	return name + changed
}
