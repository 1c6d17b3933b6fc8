package collector

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// topicTag is the tag in which Telegraf stores the topic of a message.
const topicTag = "topic"

// checkSeries returns an error if the tag topic would start a second series beside the history of each device.
// It cannot omit that tag by itself: if two topics had the same other tags, their rows would overwrite each other.
func (cfg config) checkSeries(ctx context.Context, c *client.Client, log io.Writer) error {
	m := cfg.MQTT
	if len(m.TagKeys()) == 0 || m.Split != nil && !m.splitsKey() || slices.Contains(m.Tags, topicTag) {
		return nil
	}
	table := sql.TableName{Database: cfg.Database, Name: m.Measurement}
	tags, err := tagsInUse(ctx, c, table)
	if err != nil {
		return fmt.Errorf("list the tags of %s: %w", table, err)
	}

	switch hasTopic := slices.Contains(tags, topicTag); {
	case len(tags) > 0 && !hasTopic && !m.NoTopicTag:
		return fmt.Errorf("the series of %s have no tag topic, so each device would get a second series: "+
			"add --no-topic-tag if --tags alone identify a device, or else choose another --measurement", table)
	case hasTopic && m.NoTopicTag:
		fmt.Fprintf(log, "%s has the tag topic. This collector will not continue the series that have a value in it.\n", table)
	}
	return nil
}

// tagsInUse returns the names of the tags of a super table, or none if it has no child table.
func tagsInUse(ctx context.Context, c *client.Client, table sql.TableName) (names []string, _ error) {
	quote := func(s string) string { return col.Value{Type: col.TypeVarchar, Text: s}.SQL() }
	children, err := c.Query(ctx, fmt.Sprintf(
		"SELECT table_name FROM information_schema.ins_tables WHERE db_name = %s AND stable_name = %s LIMIT 1",
		quote(table.Database), quote(table.Name)))
	if err != nil || len(children.Data) == 0 {
		return nil, err
	}

	columns, err := c.Query(ctx, "DESCRIBE "+table.String())
	if err != nil {
		return nil, err
	}
	for i := range columns.Data {
		if columns.Text(i, columns.Index("note")) == "TAG" {
			names = append(names, columns.Text(i, 0))
		}
	}
	return names, nil
}
