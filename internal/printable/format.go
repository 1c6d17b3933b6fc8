package printable

import (
	"fmt"
	"strings"
	"time"
)

// Duration formats a duration with at most two units, such as "3 h 5 min".
func Duration(d time.Duration) string {
	for _, u := range []struct {
		unit, part time.Duration
		name, sub  string
	}{{24 * time.Hour, time.Hour, "d", "h"}, {time.Hour, time.Minute, "h", "min"}, {time.Minute, time.Second, "min", "s"}} {
		if d < u.unit {
			continue
		}
		text := fmt.Sprintf("%d %s", d/u.unit, u.name)
		if rest := d % u.unit / u.part; rest > 0 {
			text += fmt.Sprintf(" %d %s", rest, u.sub)
		}
		return text
	}
	return fmt.Sprintf("%d s", max(d, 0)/time.Second)
}

// List joins up to limit names and appends the number of remaining ones.
func List(names []string, limit int) string {
	if len(names) <= limit {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
}
