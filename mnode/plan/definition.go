package plan

import (
	"cmp"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file delivers queued DDL statements ([meta.Definition]) to all shards (vgroups) of a database.
// A statement must take effect in all of them or in none, so one vgroup decides first. For example,
// CREATE STABLE in a database with the vgroups 2, 3 and 4 takes three calls of Next:
//
//	answers so far   planned action
//	none             send it to the deciding vgroup, say 3, which may reject it
//	3                send it to 2 and 4
//	2, 3, 4          propose EndDefinition, which removes it from the queue
//
// There are two exceptions. A DELETE goes to all vgroups at once, because a delayed DELETE would remove
// newer rows. An Align goes to one vgroup, which executes it for all (planAlignment).
//
// The answers are in Facts.DefinitionResults, which mnode.Master owns and keeps only in memory. A new
// master therefore sends each statement again. That is safe: a vgroup applies each number once.

// planDefinitions plans the next steps of all unfinished definitions. Those on the same table run in
// order. After tnode recover, an Align definition makes the vgroups agree on their super tables, and
// all other definitions of that database wait for it.
func (p *planner) planDefinitions() {
	type tableName struct{ database, table string }
	busy := map[tableName]bool{}
	aligning := map[string]bool{}
	for _, d := range p.view.Definitions {
		aligning[d.Database] = aligning[d.Database] || d.IsAlign()
	}

	for _, d := range p.view.Definitions {
		waits := false
		for _, table := range d.AllTables() {
			name := tableName{d.Database, table}
			waits = waits || busy[name]
			busy[name] = true
		}

		switch {
		case p.view.Job(d.ID).Parked != "":
			p.addDefinitionTask(d, 0, "it is parked")
		case d.IsAlign():
			p.planAlignment(d)
		case aligning[d.Database]:
			p.addDefinitionTask(d, 0, "the vgroups are aligning their super tables after tnode recover")
		case waits:
			p.addDefinitionTask(d, 0, "an earlier statement on the table is still in progress")
		default:
			p.planDefinition(d)
		}
	}
}

// planDefinition plans the next step of d. Nothing is sent while a split blocks the vgroups.
func (p *planner) planDefinition(d meta.Definition) {
	db, _ := p.view.Database(d.Database)
	if db.Split.Phase == meta.Sealed {
		p.addDefinitionTask(d, 0, "the database is switching to new vgroups")
		return
	}
	if d.IsDelete() {
		p.planDelete(d, db)
		return
	}

	decider := db.Groups[d.First]
	refusal, done := p.facts.DefinitionResults[DefinitionStep{d.Number, decider}]
	switch {
	case !done:
		p.sendDefinition(d, decider, true)
		return
	case refusal != nil:
		p.addAction(Propose{command.EndDefinition{Number: d.Number, Refusal: refusal}})
		return
	}

	if p.sendToRemaining(d, db) {
		p.addAction(Propose{command.EndDefinition{Number: d.Number}})
	}
}

// planDelete plans the next step of a DELETE. Each vgroup evaluates the condition on its own tables, so
// any of them may refuse it. The DELETE then fails. It is also parked, because its client may no longer
// be waiting, unless an earlier statement has made it invalid in all vgroups.
func (p *planner) planDelete(d meta.Definition, db meta.Database) {
	if !p.sendToRemaining(d, db) {
		return
	}

	end, invalid := command.EndDefinition{Number: d.Number}, true
	for _, g := range db.Groups {
		refusal := p.facts.DefinitionResults[DefinitionStep{d.Number, g}]
		end.Refusal = cmp.Or(end.Refusal, refusal)
		if refusal == nil || !isInvalidStatement(refusal) {
			invalid = false
		}
	}

	if end.Refusal != nil && !invalid {
		end.Park = d.ID != 0
		if !end.Park { // parking adds this code and warning itself
			end.Refusal = meta.Errorf(errcode.Killed, "%s; some vgroups may have deleted their rows", end.Refusal.Text)
		}
	}
	p.addAction(Propose{end})
}

// isInvalidStatement reports whether a statement does not match the schema, for example because its
// table or a tag is gone. TDengine's codes for that are those of its parser, and one of its mnode.
func isInvalidStatement(refusal *meta.Error) bool {
	return errcode.FromParser(refusal.Code) || refusal.Code == errcode.NoStable
}

// sendToRemaining sends d to the vgroups that have not answered it, and reports whether all have.
func (p *planner) sendToRemaining(d meta.Definition, db meta.Database) bool {
	allDone := true
	for _, g := range db.Groups {
		if _, done := p.facts.DefinitionResults[DefinitionStep{d.Number, g}]; !done {
			p.sendDefinition(d, g, false)
			allDone = false
		}
	}
	return allDone
}

// planAlignment asks vgroup d.Align[0] to execute an Align definition for all vgroups in d.Align.
func (p *planner) planAlignment(d meta.Definition) {
	if _, done := p.facts.DefinitionResults[DefinitionStep{d.Number, d.Align[0]}]; done {
		p.addAction(Propose{command.EndDefinition{Number: d.Number}})
	} else {
		p.sendDefinition(d, d.Align[0], true)
	}
}

// sendDefinition sends d to vgroup n if that has a leader. Unless n decides the outcome, it
// applies d leniently, as if it had IF EXISTS or IF NOT EXISTS.
func (p *planner) sendDefinition(d meta.Definition, n id.Group, decides bool) {
	g, _ := p.view.Group(n)
	if _, _, led := p.facts.leader(p.now, p.view, g); !led {
		p.addDefinitionTask(d, n, "vgroup %d has no master; the statement resumes automatically once it has one", n)
		return
	}

	p.addDefinitionTask(d, n, "")
	p.addAction(ApplyDefinition{Group: n, Request: DefinitionRequest{
		Number:  d.Number,
		Job:     d.ID,
		Account: d.Account,
		Floor:   p.view.Definitions[0].Number, // all earlier definitions have ended
		Lenient: d.Lenient || !decides,
		Convert: d.Convert,
		Text:    d.Text,
		Grace:   d.Grace,
		Moment:  d.Delete,
		Merge:   d.Merge,
		Date:    d.Date,
		Align:   d.Align,
		Extend:  len(d.Tables) > 0,
		Cancel:  d.Cancel && decides,
	}})
}

// addDefinitionTask adds the task for definition d.
func (p *planner) addDefinitionTask(d meta.Definition, g id.Group, waiting string, args ...any) {
	p.addTask(meta.Group{ID: g}, definitionTaskName(d), waiting, args...)
	t := &p.tasks[len(p.tasks)-1]
	t.ID = d.ID
	t.Database, t.Table, t.Since = d.Database, d.Table, d.Created
}

// definitionTaskName returns the name of the definition's kind for SHOW TRANSACTIONS.
func definitionTaskName(d meta.Definition) string {
	switch {
	case d.IsAlign():
		return "align super tables after recovery"
	case d.Table == "":
		return "alter KEEP"
	case len(d.Merge) > 0:
		return "take super table from a pipe"
	case d.Drop:
		return "drop super table"
	case d.InTrash:
		return "undrop or purge"
	case d.Alter:
		return "alter super table"
	case d.IsDelete():
		return string(meta.JobDelete)
	}
	return "create super table"
}
