package doctor

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/cli/telegraf"

	"github.com/tarbitrator/tarbitrator/client"
)

// checkCollectors warns of each collector that needs a renewal: it sends more than its file can write while a data host is
// dead, or its file was made for another release of Telegraf.
func (h Host) checkCollectors(ctx context.Context, s *client.Status) (list []Finding) {
	if s.Service == "none" {
		return nil
	}
	senders, err := h.Query(ctx, "SHOW SENDERS")
	if err != nil {
		return []Finding{warning("collector", "run SHOW SENDERS", "cannot list the collectors: %v", err)}
	}

	const renew = "run tnode collector renew FILE; see tnode help reference/collectors#renew-a-file"
	hasOtherHost := slices.ContainsFunc(s.Machines, func(m client.Machine) bool { return m.Dnode != 0 && m.Dnode != s.Dnode })
	for row := range senders.Data {
		cell := func(column string) string {
			if i := senders.Index(column); i >= 0 {
				return senders.Text(row, i)
			}
			return "" // the host has an earlier release
		}
		percent, _ := senders.Int(row, senders.Index("ceiling_percent")) // NULL if the ceiling is unknown
		switch {
		case hasOtherHost && percent > 100:
			list = append(list, warning("collector", renew,
				"collector %s at %s would lose values while a host is dead: it sends %s rows a second, %d%% of what its file then sustains",
				cell("user_name"), cell("address"), cell("rows_per_second"), percent))
		case (cell("state") == "active" || cell("state") == "failing") && telegraf.NeedsRenewal(cell("telegraf"), cell("mqtt_for")):
			f := warning("collector", renew,
				"collector %s at %s runs Telegraf %s with a file for another release of Telegraf: "+
					"if it reads MQTT, it may store retained messages again",
				cell("user_name"), cell("address"), cell("telegraf"))
			if cell("mqtt_for") == "" { // an older file does not say whether it reads MQTT
				f.Level = Todo
			}
			list = append(list, f)
		}
	}
	return list
}
