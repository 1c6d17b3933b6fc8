package show

import (
	"context"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// showSenders lists the senders that the account may see.
func (l *Lister) showSenders(ctx context.Context, s access.Session) (*route.Part, error) {
	leave, err := access.Enter(ctx, l.config.Listing, s, 1, "lists of senders")
	if err != nil {
		return nil, err
	}
	defer leave()
	list := l.config.Senders.List(ctx, s.User)
	now := time.Now()
	ago := func(age time.Duration) col.Value {
		if age == status.Never {
			return col.Value{}
		}
		return timeOrNull(now.Add(-age))
	}
	t := route.NewPart(varchar("user_name", 24), varchar("address", 64), varchar("db_name", 64),
		column("last_write", col.TypeTimestamp), column("rows_per_second", col.TypeDouble),
		bigint("rejected"), column("last_failure", col.TypeTimestamp), varchar("last_reason", senders.MaxReasonBytes),
		bigint("ceiling_percent"), varchar("state", 8), varchar("telegraf", 24), varchar("mqtt_for", 24), bigint("changed_values"))
	for _, x := range list {
		var ceilingPercent col.Value
		if x.CeilingUsed > 0 {
			ceilingPercent = integer(int64(math.Round(100 * x.CeilingUsed)))
		}
		t.AddRow(text(x.Account), text(x.Address), text(x.Database),
			ago(x.WriteAge), doubleValue(math.Round(100*x.RowsPerSecond)/100),
			integer(x.Rejected), ago(x.FailureAge), text(x.Reason), ceilingPercent, text(x.State),
			text(x.Telegraf.Version), text(x.Telegraf.MQTTFor), integer(x.Changed))
	}
	return t, nil
}
