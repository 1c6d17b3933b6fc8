package query

import (
	"cmp"
	"context"
	"errors"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file dispatches the statements that change the cluster's metadata: dnodes (data hosts),
// databases, users, grants, replica placement and pipes. They become commands for the mnode, the
// replicated metadata service, which owns that state. Engine.Run has already authorized them.

// administer runs a statement that changes the cluster's metadata. Statements about
// balancing and pipes return once the change is recorded, before it has taken effect.
// ExecEverywhere also waits until all reachable hosts have the new metadata.
func (e *Engine) administer(ctx context.Context, s access.Session, parsed sql.Statement) error {
	switch q := parsed.(type) {
	// Hosts and the cluster.
	case *sql.CreateDnode:
		return e.admitHost(s, func() error {
			_, err := e.cluster.CreateDnode(ctx, endPoint(q.EndPoint, conf.DefaultPort), q.Proof)
			return err
		})
	case *sql.DropDnode:
		return e.dropDnode(ctx, q)
	case *sql.RestoreDnode:
		return e.admitHost(s, func() error { return e.cluster.RestoreDnode(ctx, id.Host(q.ID), q.Proof) })
	case *sql.Drain:
		if q.Undo {
			return e.cluster.Exec(ctx, command.UndrainMachine{Dnode: id.Host(q.Dnode)})
		}
		return e.cluster.Exec(ctx, command.DrainMachine{Dnode: id.Host(q.Dnode)})
	case *sql.AlterClusterName:
		if err := conf.CheckClusterName(q.Name); err != nil {
			return meta.Errorf(errcode.Invalid, "ALTER CLUSTER NAME: %v", err)
		}
		return e.cluster.Exec(ctx, command.SetClusterName(*q))
	case *sql.AlterSetting:
		return e.config.AlterSetting(ctx, q.Name, q.Value)
	case *sql.AlterSecret:
		return e.cluster.ChangeSecret(ctx)
	case *sql.TrustArbitrator:
		u, err := id.ParseUUID(q.Fingerprint)
		if err != nil || u.IsZero() {
			return meta.Errorf(errcode.Invalid, "invalid fingerprint %.40q: copy it from tarbitrator status", q.Fingerprint)
		}
		return e.cluster.Exec(ctx, command.SetArbitrator{EndPoint: e.cluster.View().Arbitrator.EndPoint, UUID: u})
	case *sql.TrustClock:
		return e.config.TrustClock()
	case *sql.CompareReplicas:
		return e.cluster.Exec(ctx, command.BeginComparison{})
	case *sql.DrillPassed:
		return e.cluster.Exec(ctx, command.NoteDrill{})

	// Databases.
	case *sql.CreateDatabase:
		return e.createDatabase(ctx, s, q)
	case *sql.DropDatabase:
		drop := command.DropDatabase{Name: q.Name}
		if !q.Purge {
			drop.Grace = e.Grace()
		}
		err := e.cluster.Exec(ctx, drop)
		if q.IfExists && errors.Is(err, &meta.Error{Code: errcode.NoDatabase}) {
			return nil
		}
		return err
	case *sql.AlterDatabase:
		return e.alterDatabase(ctx, q)
	case *sql.AcceptLoss:
		return e.acceptLoss(ctx, q.Database)

	// Users and grants.
	case *sql.CreateUser:
		err := access.WithGate(ctx, e.hashing, s, "account changes", func() error {
			return e.cluster.CreateUser(ctx, q.Name, q.Password, command.Account(q.Account))
		})
		if q.IfNotExists && errors.Is(err, &meta.Error{Code: errcode.UserExists}) {
			return nil
		}
		return err
	case *sql.AlterUser:
		if s.Login == nil { // root on the Unix socket must succeed even while a thief keeps changing root's password
			ctx = rpc.WithWriter(ctx, e.cluster.View(), s.Account(), s.TokenID)
		}
		return access.WithGate(ctx, e.hashing, s, "account changes", func() error {
			return e.cluster.AlterUser(ctx, q.Name, q.Password, command.Account(q.Account))
		})
	case *sql.DropUser:
		return e.cluster.Exec(ctx, command.DropUser{Name: q.Name})
	case *sql.Grant:
		return e.grant(ctx, q)
	case *sql.Revoke:
		return e.revoke(ctx, q)

	// Placement of replicas and leaders.
	case *sql.Balance:
		return e.cluster.Exec(ctx, command.BeginRound{
			Scope: meta.Scope{Leaders: q.Leader, Database: q.Database, Group: id.Group(q.Vgroup)},
		})
	case *sql.Redistribute:
		c := command.MoveGroup{Group: id.Group(q.Vgroup), Reason: "REDISTRIBUTE VGROUP"}
		for _, n := range q.Dnodes {
			c.Hosts = append(c.Hosts, id.Host(n))
		}
		return e.cluster.Exec(ctx, c)
	case *sql.KillTransaction:
		return e.cluster.Exec(ctx, command.Kill{Number: q.ID})
	case *sql.ResumeTransaction:
		return e.resumeJob(ctx, q.ID)
	case *sql.AlterLabels:
		labels, err := meta.ParseLabels(q.Labels)
		if err != nil {
			return err
		}
		return e.cluster.Exec(ctx, command.SetLabels{Dnode: id.Host(q.Dnode), Labels: labels})

	// Sites and roles.
	case *sql.AlterPrimarySite:
		return e.cluster.Exec(ctx, command.SetPrimarySite(*q))
	case *sql.Switchover:
		return e.cluster.Exec(ctx, command.BeginSwitchover(*q))
	case *sql.AlterPlacement:
		return e.alterPlacement(ctx, q)
	case *sql.AlterRole:
		return e.cluster.Exec(ctx, command.SetRole{Dnode: id.Host(q.Dnode), Role: meta.Role(q.Role)})
	case *sql.DrainSite:
		return e.cluster.Exec(ctx, command.DrainSite(*q))

	// Pipes.
	case *sql.CreatePipe:
		return e.createPipe(ctx, q)
	case *sql.AlterPipe:
		c, err := e.pipeChange(q.Source, q.Sink)
		if err != nil {
			return err
		}
		c.All, c.Databases = q.AddAll, q.Add
		return e.ExecEverywhere(ctx, command.AlterPipe{Name: q.Name, Change: c})
	case *sql.SwitchPipe:
		return e.ExecEverywhere(ctx, command.SwitchPipe(*q))
	case *sql.RepairPipe:
		return e.cluster.Exec(ctx, command.RepairPipe(*q))
	case *sql.SkipPipe:
		return e.skipPipeTask(ctx, s, q)
	case *sql.DropPipe:
		return e.ExecEverywhere(ctx, command.DropPipe{Name: q.Name, Lenient: q.IfExists})
	case *sql.SetSchemaOwner:
		return e.cluster.Exec(ctx, command.SetSchemaOwner{Database: q.Database})
	}
	return sql.Unsupported(parsed.String())
}

func (e *Engine) alterPlacement(ctx context.Context, q *sql.AlterPlacement) error {
	var c command.SetPlacement
	if err := meta.DecodeStrict([]byte(q.JSON), &c.Placement); err != nil {
		return meta.Errorf(errcode.Invalid, "Invalid parameters: placement: %.200s; tnode placement show prints the expected format", err)
	}
	return e.cluster.Exec(ctx, c)
}

// endPoint formats e as host:port, the form in which hosts record their own endpoints.
// port is used if e has none.
func endPoint(e sql.EndPoint, port uint16) string {
	e.Port = cmp.Or(e.Port, port)
	return e.String() // the brackets of an IPv6 address are part of Host
}

func (e *Engine) dropDnode(ctx context.Context, q *sql.DropDnode) error {
	if q.Unsafe { // FORCE needs no handling: offline hosts are dropped without it
		return sql.Unsupported("DROP DNODE UNSAFE")
	}
	if q.ID != 0 {
		return e.cluster.DropDnode(ctx, id.Host(q.ID))
	}
	v, err := e.cluster.Refresh(ctx)
	if err != nil {
		return err
	}
	at := endPoint(q.EndPoint, conf.DefaultPort)
	d, ok := v.DnodeAt(at)
	if !ok {
		return &meta.Error{Code: errcode.NoDnode, Text: "Dnode does not exist: " + at}
	}
	return e.cluster.DropDnode(ctx, d.ID)
}

// resumeJob starts the work of a parked job again.
func (e *Engine) resumeJob(ctx context.Context, job uint64) error {
	v, err := e.cluster.Refresh(ctx)
	if err != nil {
		return err
	}
	c, err := command.Resume(v, job)
	if err != nil {
		return err
	}
	return e.cluster.Exec(ctx, c)
}

// admitHost runs a statement that admits a host, if s may. A host can read the cluster's secrets and set
// its programs and paths, which SQL alone does not allow.
func (e *Engine) admitHost(s access.Session, run func() error) error {
	if e.config.LocalAdmission && s.Address != access.SocketAddress {
		return meta.Errorf(errcode.Denied,
			"Permission denied: a password cannot admit a host (remoteAdmission 0): "+
				"on a data host of this cluster, run the statement in sudo tnode sql, without -h; or use tnode invite")
	}
	return run()
}
