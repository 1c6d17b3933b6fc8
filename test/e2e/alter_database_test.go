package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// ALTER DATABASE takes the lists of options that CREATE DATABASE takes, in any order.
func TestAlterSeveralOptions(t *testing.T) {
	t.Parallel()
	_, _, b, _ := startPair(t)
	c := dial(t, b)
	optionsOf := func(database string) string {
		_, options, _ := strings.Cut(query(t, c, "SHOW CREATE DATABASE "+database).Text(0, 1), "` ")
		return options
	}
	query(t, c, "CREATE DATABASE d VGROUPS 1 REPLICA 1")
	for i, options := range []string{
		"DEGRADE NEVER READONLY 1 REPLICATE 0 KEEP 365d MAX_SILENCE 1h REPLICA 2 WAL_RETENTION_SIZE 5",
		"WAL_RETENTION_SIZE 6 REPLICA 1 KEEP 400d MAX_SILENCE DEFAULT REPLICATE 1 READONLY 0 DEGRADE DEFAULT",
	} {
		created := fmt.Sprint("created", i)
		query(t, c, "CREATE DATABASE "+created+" VGROUPS 1 "+options)
		query(t, c, "ALTER DATABASE d "+options)
		if got, want := optionsOf("d"), optionsOf(created); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	checkRejected(t, c, "ALTER DATABASE d DEGRADE 5s KEEP 500", errcode.Replica, "stopped at DEGRADE 5s, after it had run ALTER DATABASE d KEEP 500d")
}
