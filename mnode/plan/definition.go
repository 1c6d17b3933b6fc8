package plan

import (
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file plans definitions: super table statements that every shard (vgroup) of a database must
// apply. [meta.Definition] shows the steps. Progress is kept only in Facts.Defined, so a new master
// sends each statement again. That is safe, because a vgroup applies each number once.

// planDefinitions plans the next steps of all unfinished definitions. Those on the same table run in
// order. After tnode recover, an Align definition makes the vgroups agree on their super tables, and
// all other definitions of that database wait for it.
func (p *planner) planDefinitions() {
	busy := map[[2]string]bool{}
	aligning := map[string]bool{}
	for _, d := range p.view.Definitions {
		aligning[d.Database] = aligning[d.Database] || len(d.Align) > 0
	}
	for _, d := range p.view.Definitions {
		switch name := [2]string{d.Database, d.Table}; {
		case len(d.Align) > 0:
			p.planAlignment(d)
		case aligning[d.Database]:
			p.addDefinitionTask(d, 0, "the vgroups are aligning their super tables after tnode recover")
		case busy[name]:
			p.addDefinitionTask(d, 0, "an earlier statement on the table is still in progress")
		default:
			busy[name] = true
			p.planDefinition(d)
		}
	}
}

// planDefinition plans the next step of d:
//
//  1. Send d only to the deciding vgroup, db.Groups[d.First]. If it rejects d, end with that error.
//  2. Send d to every vgroup that has not applied it.
//  3. When none is left, end the definition.
//
// A DELETE (d.Delete is set) skips step 1: if it waited for one vgroup, it would remove rows that
// the others accept meanwhile. Nothing is sent while a split has sealed (blocked) the vgroups.
func (p *planner) planDefinition(d meta.Definition) {
	db, _ := p.view.Database(d.Database)
	if db.Split.Phase == meta.Sealed {
		p.addDefinitionTask(d, 0, "the database is switching to new vgroups")
		return
	}
	decider := db.Groups[d.First]
	refusal, done := p.facts.DefinitionResults[DefinitionStep{d.Number, decider}]
	switch {
	case !done && d.Delete == (meta.EvalTime{}):
		p.sendDefinition(d, decider, true)
		return
	case refusal != nil:
		p.addAction(Propose{command.EndDefinition{Number: d.Number, Refusal: refusal}})
		return
	}
	allDone := true
	for _, g := range db.Groups {
		if _, done := p.facts.DefinitionResults[DefinitionStep{d.Number, g}]; !done {
			p.sendDefinition(d, g, false)
			allDone = false
		}
	}
	if allDone {
		p.addAction(Propose{command.EndDefinition{Number: d.Number}})
	}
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
		Number: d.Number, Floor: p.view.Definitions[0].Number, Lenient: d.Lenient || !decides, Text: d.Text, Grace: d.Grace, Moment: d.Delete,
		Merge: d.Merge, Date: d.Date, Align: d.Align,
	}})
}

// addDefinitionTask adds the task for definition d.
func (p *planner) addDefinitionTask(d meta.Definition, g id.Group, waiting string, args ...any) {
	p.addTask(meta.Group{ID: g}, definitionTaskName(d), waiting, args...)
	t := &p.tasks[len(p.tasks)-1]
	t.Database, t.Table, t.Since = d.Database, d.Table, d.Created
}

// definitionTaskName returns the name of the definition's kind for SHOW TRANSACTIONS.
func definitionTaskName(d meta.Definition) string {
	switch {
	case len(d.Align) > 0:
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
	case d.Delete != meta.EvalTime{}:
		return "delete rows"
	}
	return "create super table"
}
