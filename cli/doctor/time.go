package doctor

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/prometheus/procfs"

	"github.com/tarbitrator/tarbitrator/internal/conf"
)

// systemZones is the directory of the package tzdata.
const systemZones = "/usr/share/zoneinfo"

// checkZoneRules says where the host with process ID pid, which may be zero, reads the rules of time zones.
func checkZoneRules(pid int) Finding {
	dirs := []string{systemZones}
	if process, err := procfs.NewProc(pid); err == nil {
		environment, _ := process.Environ() // only its owner and root may read it
		for _, variable := range environment {
			if dir, found := strings.CutPrefix(variable, "ZONEINFO="); found {
				dirs = []string{dir, systemZones}
			}
		}
	}

	for _, dir := range dirs {
		if _, err := os.Stat(dir); err == nil {
			return okFinding("time zones", "the rules come from %s%s; a host keeps them until it restarts", dir, zoneVersion(dir))
		}
	}
	return Finding{
		Check: "time zones", Level: Todo, Description: "the rules come from the program, and are as old as its release",
		Action: "install the package tzdata, or mount " + systemZones + " into the container; then restart this host",
	}
}

// zoneVersion returns a text such as " (version 2026b)", or "" if dir does not state its version.
func zoneVersion(dir string) string {
	f, err := os.Open(filepath.Join(dir, "tzdata.zi")) //nolint:gosec // the operator's own directory
	if err != nil {
		return ""
	}
	defer f.Close()

	var version string
	if _, err := fmt.Fscanf(bufio.NewReader(f), "# version %s", &version); err != nil {
		return ""
	}
	return " (version " + version + ")"
}

// checkFutureLimit says so if the cluster accepts any time in the future. An upgrade may have chosen that.
func (h Host) checkFutureLimit(ctx context.Context) []Finding {
	settings, err := h.Query(ctx, "SHOW CLUSTER VARIABLES")
	if err != nil {
		return []Finding{warning("settings", "run tnode settings", "cannot list the settings: %v", err)}
	}
	for row := range settings.Data {
		cell := func(column string) string { return settings.Text(row, settings.Index(column)) }
		if cell("name") == conf.MaxFutureTime && cell("value") == "0" {
			return []Finding{{
				Check: "future", Level: Todo,
				Description: "maxFutureTime is 0, which means no limit, so a row from a wrong clock can stay the LAST " +
					"of its table for years; an upgrade keeps this if it finds rows more than two days ahead",
				Action: "set a limit beyond your longest forecast, as in ALTER CLUSTER SET maxFutureTime '30d'",
			}}
		}
	}
	return nil
}
