package sql

// Properties describe how a statement is run and audited, apart from its Permissions. The zero value fits
// a single change of the cluster's metadata, so a new statement is audited unless PropertiesOf exempts it.
type Properties struct {
	Effect    Effect
	Atomicity Atomicity
	TimeLimit TimeLimit
	// Idempotent marks a statement that applications send before every write. The audit log omits repetitions.
	Idempotent bool
	// Database is the database that the statement administers, if its Permissions do not name it.
	Database string
}

// Effect is what a statement can change.
type Effect uint8

// The effects.
const (
	Audited   Effect = iota // anything
	AddsRows                // only rows, and the child tables that come with them
	ReadsOnly               // nothing
)

// Atomicity specifies which errors, apart from an unknown outcome, can follow a change.
type Atomicity uint8

// The kinds of atomicity.
const (
	Atomic   Atomicity = iota // none
	Deferred                  // errcode.Conflict: the statement is unfinished, for example until all vgroups are available
	Killable                  // also errcode.Killed: some vgroups may have applied it
	Stepwise                  // any but errcode.Denied; the executor does not repeat it as a whole
	Counted                   // any, but only if the failed statement reports affected rows
)

// TimeLimit is the kind of time limit of a statement.
type TimeLimit uint8

// The time limits.
const (
	LeaderWait TimeLimit = iota // one wait for a leader
	SchemaWait                  // a little longer, because the mnode's leader itself waits for vgroups
	PerStep                     // none for the whole: the statement limits and retries each of its steps
)

// PropertiesOf returns the properties of s.
func PropertiesOf(s Statement) Properties {
	switch s := s.(type) {
	case *Select, *Explain:
		return Properties{Effect: ReadsOnly, TimeLimit: PerStep}
	case *Show, *Describe, *Use, *NoOp:
		return Properties{Effect: ReadsOnly}
	case *Insert, *CreateChildTables:
		return Properties{Effect: AddsRows, Atomicity: Stepwise}
	case *InsertSelect, *Revert:
		return Properties{Atomicity: Counted, TimeLimit: PerStep}
	case *CreateTable:
		return Properties{Atomicity: Deferred, TimeLimit: SchemaWait, Idempotent: s.IfNotExists}
	case *AlterTable, *ExtendStables:
		return Properties{Atomicity: Deferred, TimeLimit: SchemaWait}
	case *SetTags:
		return Properties{TimeLimit: SchemaWait, Idempotent: true}
	case *SetTTL:
		return Properties{TimeLimit: SchemaWait}
	case *DropTable:
		if len(s.Tables) > 1 {
			return Properties{Atomicity: Stepwise, TimeLimit: SchemaWait}
		}
		return Properties{Atomicity: Deferred, TimeLimit: SchemaWait}
	case *Delete:
		return Properties{Atomicity: Killable, TimeLimit: SchemaWait}
	case *ResumeTransaction:
		return Properties{Atomicity: Killable}
	case *Undelete:
		return Properties{Atomicity: Stepwise, TimeLimit: PerStep}
	case *UndropOrPurge:
		return Properties{Atomicity: Deferred, TimeLimit: PerStep, Database: when(s.Object.Name == "", s.As)}
	case *CreateStream, *CreateAlarm, *DropAlarm, *ClearAlarm, *AckAlarm:
		return Properties{TimeLimit: PerStep}
	case *CreateDatabase:
		return Properties{TimeLimit: SchemaWait, Idempotent: s.IfNotExists, Database: s.Name}
	case *AlterDatabase:
		p := Properties{Database: s.Name}
		if len(s.Given) > 1 {
			p.Atomicity = Stepwise
		} else if s.KeepMinutes() > 0 {
			p.Atomicity = Deferred
		}
		return p
	case *SetChanges:
		return Properties{Database: s.Table.Database}
	case *DropDatabase:
		return Properties{Database: s.Name}
	case *Grant:
		return Properties{Database: s.On.Database}
	case *Revoke:
		return Properties{Database: s.On.Database}
	}
	return Properties{}
}
