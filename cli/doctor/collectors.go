package doctor

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/client"
)

// checkCollectors warns of each collector that sends more than its file can write while a data host is dead.
func (h Host) checkCollectors(ctx context.Context, s *client.Status) (list []Finding) {
	hasOtherHost := slices.ContainsFunc(s.Machines, func(m client.Machine) bool { return m.Dnode != 0 && m.Dnode != s.Dnode })
	if s.Service == "none" || !hasOtherHost {
		return nil
	}
	senders, err := h.Query(ctx, "SHOW SENDERS")
	if err != nil {
		return []Finding{warning("collector", "run SHOW SENDERS", "cannot list the collectors: %v", err)}
	}

	used := senders.Index("ceiling_percent")
	for row := range senders.Data {
		percent, _ := senders.Int(row, used) // NULL if the ceiling is unknown
		if percent <= 100 {
			continue
		}
		cell := func(column string) string { return senders.Text(row, senders.Index(column)) }
		list = append(list, warning("collector", "run tnode collector renew FILE; see tnode help data/collectors#renew-a-file",
			"collector %s at %s would lose values while a host is dead: it sends %s rows a second, %d%% of what its file then sustains",
			cell("user_name"), cell("address"), cell("rows_per_second"), percent))
	}
	return list
}
