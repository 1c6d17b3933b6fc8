package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file inspects and creates the databases that receive the retention policies.

func (m *measurement) table() sql.TableName {
	return sql.TableName{Database: m.policy.database, Name: m.superTable}
}

// databaseOf returns the name of the database that receives p.
func (m *migration) databaseOf(p *policy) string {
	if p.isDefault {
		return m.Database
	}
	return schemaless.PolicyDatabase(m.Database, p.name)
}

// inspectTarget records the obstacles in the database of p, and reads its super tables.
func (m *migration) inspectTarget(ctx context.Context, p *policy) error {
	if err := cmp.Or(sql.CheckDatabaseName(p.database), meta.CheckDatabaseName(p.database)); err != nil {
		return fmt.Errorf("name the database for retention policy %q: %w; choose another name with --database", p.name, err)
	}
	if at := slices.IndexFunc(m.policies, func(other *policy) bool { return other.database == p.database }); at >= 0 {
		return fmt.Errorf("retention policies %q and %q would share database %s: make one of them the default policy",
			m.policies[at].name, p.name, p.database)
	}
	if err := m.findDatabase(ctx, p); err != nil {
		return err
	}
	if err := m.checkpoint.bind(m.Source, p); err != nil {
		m.obstacles = append(m.obstacles, err)
	}
	var superTables map[string]string
	if p.created != "" {
		err := m.checkOptions(ctx, p)
		if err != nil {
			return err
		}
		if superTables, err = m.listSuperTables(ctx, p, ""); err != nil {
			return err
		}
	}
	return m.inspectSuperTables(ctx, p, superTables)
}

// listSuperTables returns the creation time of each super table in the database of p, or only of the named one.
func (m *migration) listSuperTables(ctx context.Context, p *policy, name string) (map[string]string, error) {
	database := col.Value{Type: col.TypeVarchar, Text: p.database}
	statement := "SELECT stable_name, create_time FROM information_schema.ins_stables WHERE db_name = " + database.SQL()
	if name != "" {
		statement += " AND stable_name = " + col.Value{Type: col.TypeVarchar, Text: name}.SQL()
	}
	rows, err := m.Client.Query(ctx, statement)
	if err != nil {
		return nil, fmt.Errorf("list the super tables of database %s: %w", p.database, err)
	}
	created := map[string]string{}
	for row := range rows.Data {
		created[rows.Text(row, 0)] = rows.Text(row, 1)
	}
	return created, nil
}

// findDatabase sets p.created.
func (m *migration) findDatabase(ctx context.Context, p *policy) error {
	rows, err := m.Client.Query(ctx, "SELECT name, create_time FROM information_schema.ins_databases")
	if err != nil {
		return fmt.Errorf("list the databases: %w", err)
	}
	for row := range rows.Data {
		if rows.Text(row, 0) == p.database {
			p.created = rows.Text(row, 1)
		}
	}
	return nil
}

// checkOptions records an obstacle if the existing database would round or drop points (M4).
func (m *migration) checkOptions(ctx context.Context, p *policy) error {
	shown, err := m.Client.Query(ctx, (&sql.Show{Kind: sql.ShowCreateDatabase, Database: p.database}).String())
	if err != nil {
		return fmt.Errorf("read the options of database %s: %w", p.database, err)
	}
	parsed, err := sql.Parse(shown.Text(0, 1))
	existing, ok := parsed.(*sql.CreateDatabase)
	if !ok {
		return fmt.Errorf("read the options of database %s: %w: use the cluster's version of tnode", p.database, err)
	}
	if existing.Options.Precision != col.Nanosecond {
		m.obstacles = append(m.obstacles, fmt.Errorf("database %s has PRECISION '%s', which would round timestamps and merge points: "+
			"choose a new database with --database",
			p.database, existing.Options.Precision))
	}
	if keepDays := existing.Options.KeepMinutes[2] / minutesPerDay; keepDays < p.ageDays() {
		m.obstacles = append(m.obstacles, fmt.Errorf("database %s has KEEP %dd, but the source has points of %s: "+
			"run ALTER DATABASE %s KEEP %dd, or leave them out with --since",
			p.database, keepDays, date(p.oldest()), sql.TableName{Name: p.database}, p.keepDays()))
	}
	return nil
}

const (
	minutesPerDay = 24 * 60
	maxKeepDays   = 365_000
)

// oldest returns the start of the oldest unit, or the current time if no unit is older.
func (p *policy) oldest() int64 {
	oldest := time.Now().UnixNano()
	for _, each := range p.measurements {
		oldest = min(oldest, each.units[0].first)
	}
	return oldest
}

// ageDays returns the age of the oldest unit, rounded up.
func (p *policy) ageDays() int64 { return time.Now().UnixNano()/int64(day) - p.oldest()/int64(day) + 1 }

// keepDays returns a KEEP under which no point expires earlier than in the source. InfluxDB deletes a
// shard group some time after its end has left the retention.
func (p *policy) keepDays() int64 {
	if p.retention == 0 {
		return maxKeepDays
	}
	return max(int64(p.retention/day+p.shardDuration/day)+2, p.ageDays()+1)
}

// inspectSuperTables finds the super table of each measurement of p among the existing ones.
func (m *migration) inspectSuperTables(ctx context.Context, p *policy, existing map[string]string) error {
	exactNames := map[string]bool{}
	for _, each := range p.measurements {
		exactNames[schemaless.SuperTableNames(each.name)[0]] = true
	}

	for _, each := range p.measurements {
		var columns, tags []col.Column
		names := schemaless.SuperTableNames(each.name)
		each.superTable = names[0]
		for i, name := range names {
			ofAnother := i > 0 && exactNames[name]
			if existing[name] == "" || ofAnother {
				continue
			}
			c, t, err := m.describe(ctx, sql.TableName{Database: p.database, Name: name})
			if err != nil {
				return err
			}
			if ofRemoteWrite := len(t) == 1 && t[0].Type == col.TypeJSON; !ofRemoteWrite {
				each.superTable, columns, tags = name, c, t
				break
			}
			each.superTable = names[len(names)-1]
		}

		m.checkpoint.bindTable(each, existing[each.superTable])
		if err := m.chooseTypes(ctx, each, columns, tags); err != nil {
			return err
		}
	}
	return nil
}

// describe returns the names and types of a super table's columns and tags.
func (m *migration) describe(ctx context.Context, table sql.TableName) (columns, tags []col.Column, err error) {
	rows, err := m.Client.Query(ctx, "DESCRIBE "+table.String())
	if err != nil {
		return nil, nil, fmt.Errorf("describe %s: %w", table, err)
	}
	const nameColumn, typeColumn, noteColumn = 0, 1, 3
	for row := range rows.Data {
		c := col.Column{Name: rows.Text(row, nameColumn)}
		for typ := range col.TypeGeometry + 1 {
			if typ.String() == rows.Text(row, typeColumn) {
				c.Type = typ
			}
		}
		if rows.Text(row, noteColumn) == "TAG" {
			tags = append(tags, c)
		} else {
			columns = append(columns, c)
		}
	}
	return columns, tags, nil
}

// createDatabase creates the database of p, with two replicas if the cluster has two hosts.
func (m *migration) createDatabase(ctx context.Context, p *policy) error {
	hosts, err := m.Client.Query(ctx, "SHOW DNODES")
	if err != nil {
		return fmt.Errorf("create database %s: count the hosts: %w", p.database, err)
	}
	statement := fmt.Sprintf("CREATE DATABASE %s PRECISION 'ns' KEEP %dd", sql.TableName{Name: p.database}, p.keepDays())
	if len(hosts.Data) > 1 {
		statement += " REPLICA 2"
	}
	if _, err := m.Client.Exec(ctx, statement); err != nil {
		return fmt.Errorf("%s: %w", statement, err)
	}
	fmt.Fprintln(m.Out, statement)
	if err := m.findDatabase(ctx, p); err != nil {
		return err
	}
	return m.checkpoint.bind(m.Source, p)
}

// nameDefaultPolicy lets dashboards and collectors continue to name the default policy. A failure is only
// printed, because the copy does not depend on it.
func (m *migration) nameDefaultPolicy(ctx context.Context) {
	for _, p := range m.policies {
		if !p.isDefault || p.name == "autogen" {
			continue
		}
		alter := &sql.AlterDatabase{Name: p.database, Given: []sql.Setting{{Option: "default_policy", Text: p.name}}}
		if _, err := m.Client.Exec(ctx, alter.String()); err != nil {
			fmt.Fprintf(m.Out, "Clients that name retention policy %q need %s, which failed: %v\n", p.name, alter, err)
		}
	}
}

// checkDisks fails if a host's disk is nearly full, which is well before it refuses the rows of
// collectors. A host that does not answer is no reason to stop, because the writes fail over.
func (m *migration) checkDisks(ctx context.Context) error {
	status, err := m.Client.Status(ctx, m.Client.EndPoint())
	if refused, ok := errors.AsType[*client.Error](err); ok && refused.Code == client.CodeDenied {
		return fmt.Errorf("check the free disk space: %w: use an account with SYSINFO 1", err)
	}
	if err != nil {
		return nil //nolint:nilerr // the next check follows within seconds
	}
	for _, a := range status.Alarms {
		if a.Code == string(alarm.DiskNearlyFull) || a.Code == string(alarm.DiskFull) {
			return fmt.Errorf("stopped, so that collectors can still write: %s: %s; free disk space", a.Object, a.Description)
		}
	}
	return nil
}
