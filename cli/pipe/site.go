package pipe

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file has the parts of tnode pipe start --as-site. A site's pipe to a hub differs from others in
// three ways: the hub's databases have the site's name as a suffix, the pipe has no removals, and its
// account has only UPLOAD. See docs/reference/hub.md.

// IsSiteName reports whether name is a valid value of StartOptions.Site.
func IsSiteName(name string) bool { return name != "" && sql.IsPipeSuffix("_"+name) }

// siteSuffix returns the option sink.suffix of a new pipe.
func (opts StartOptions) siteSuffix() string {
	if opts.Site == "" {
		return ""
	}
	return "_" + opts.Site
}

// checkSite returns an error if opts cannot be applied to the existing pipe p.
func (opts StartOptions) checkSite(p pipe) error {
	isSite := p.noRemovals && p.suffix == opts.siteSuffix()
	switch {
	case opts.Site != "" && !isSite:
		return fmt.Errorf("pipe %s at %s leads to this sink, but not as the site %s, and that cannot be changed: "+
			"run tnode pipe remove --force %[1]s first",
			p.name, p.source.name, opts.Site)
	case p.noRemovals && opts.All:
		return fmt.Errorf("pipe %s at %s leads to a hub, which admits each database separately: name the databases instead of --all",
			p.name, p.source.name)
	}
	return nil
}

// checkSecondHub returns an error if a new pipe to hub may duplicate one of existing, and send every row twice.
// The account of a site cannot read the hub's cluster ID, so only the operator can tell.
func (opts StartOptions) checkSecondHub(existing []pipe, hub *cluster) error {
	if opts.Site == "" || opts.ID != "" || hub.id != "" {
		return nil
	}
	for _, p := range existing {
		if p.suffix == opts.siteSuffix() {
			return fmt.Errorf("pipe %s at %s already sends as the site %s, to %s. "+
				"If %s is another address of that hub, add -i %[1]s; for a second hub, add -i with a new name",
				p.name, p.source.name, opts.Site, strings.Join(p.urls, ","), hub.name)
		}
	}
	return nil
}

// siteStatements returns the statements that prepare a hub for p: they create the site's databases, and
// let account upload into them. existing lists the databases of the hub. A new one gets the hub's default
// KEEP, because the site's is usually shorter.
func (opts StartOptions) siteStatements(
	ctx context.Context, p pipe, hub *cluster, account string, existing []string,
) (statements []string, _ error) {
	if err := opts.checkDatabasesExist(ctx, p.source); err != nil {
		return nil, err
	}
	replica, err := hub.replicaOption(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range union(meta.ParseDatabaseList(p.databases).Databases, opts.Databases) {
		atHub := name + p.suffix
		if !slices.Contains(existing, atHub) {
			db, err := p.source.readDatabase(ctx, name)
			if err != nil {
				return nil, err
			}
			statements = append(statements, fmt.Sprintf("CREATE DATABASE IF NOT EXISTS %s%s VGROUPS 1 PRECISION %s READONLY 1",
				quoted(atHub), replica, literal(db.precision)))
		}
		statements = append(statements, (&sql.Grant{Privilege: sql.Uploading, On: sql.Scope{Database: atHub}, User: account}).String())
	}
	return statements, nil
}

// replicaOption returns " REPLICA 2" if c is a pair with an arbitrator, whose default may be one replica.
// Other clusters use their default.
func (c *cluster) replicaOption(ctx context.Context) (string, error) {
	machines, err := c.query(ctx, "SHOW DNODES")
	hasArbitrator := slices.ContainsFunc(machines, func(r record) bool { return r["role"] == "arb" })
	if hasArbitrator && len(machines) == 3 {
		return " REPLICA 2", err
	}
	return "", err
}
