package sql

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// MaxPipeName bounds the name of a pipe, in bytes.
const MaxPipeName = 64

type (
	// CreatePipe is CREATE PIPE name [WITH SOURCE (...)] WITH SINK (...).
	CreatePipe struct {
		Name        string
		IfNotExists bool
		Source      PipeSource
		Sink        PipeSink
	}

	// AlterPipe is ALTER PIPE name with one of ADD DATABASE, ADD ALL DATABASES, MODIFY SOURCE and MODIFY SINK.
	AlterPipe struct {
		Name   string
		Add    []string
		AddAll bool
		Source PipeSource // without Databases
		Sink   PipeSink
	}

	// SwitchPipe is {START | STOP} PIPE name [DATABASE db, ...].
	SwitchPipe struct {
		Name      string
		Stop      bool
		Databases []string // none: all that it has
	}

	// DropPipe is DROP PIPE name.
	DropPipe struct {
		Name     string
		IfExists bool
	}

	// RepairPipe is REPAIR PIPE name.
	RepairPipe struct{ Name string }

	// SkipPipe is SKIP PIPE name TASK 'vgroup-index'.
	SkipPipe struct {
		Name          string
		Vgroup, Index uint64
	}

	// Replicate is ALTER DATABASE db REPLICATE {0 | 1}.
	Replicate struct {
		Database string
		On       bool
	}

	// ReadOnly is ALTER DATABASE db READONLY {0 | 1}.
	ReadOnly struct {
		Database string
		On       bool
	}

	// TakeSchema is ALTER DATABASE db SCHEMA OWNER LOCAL.
	TakeSchema struct{ Database string }
)

// createPipe reads what follows CREATE PIPE.
func (p *parser) createPipe() Statement {
	p.secret = true
	s := &CreatePipe{IfNotExists: p.accept("if", "not", "exists")}
	s.Name = p.ident(MaxPipeName)
	if p.accept("with", "source") {
		s.Source = p.pipeSource(p.pipeKeys(keyDatabases, keyForwarding, keyUsers))
	}
	p.expect("with", "sink")
	if s.Sink = p.pipeSink(); len(s.Sink.Hosts) == 0 {
		p.fail(errorf(CodeInvalid, "Invalid parameters: name a host of the other cluster: WITH SINK ('%s'='host:%d')", keyURLs, httpPort))
	}
	return s
}

// alterPipe reads what follows ALTER PIPE.
func (p *parser) alterPipe() Statement {
	p.secret = true
	s := &AlterPipe{Name: p.ident(MaxPipeName)}
	switch {
	case p.accept("add", "database"):
		s.Add = p.databases()
	case p.accept("add", "all", "databases"):
		s.AddAll = true
	case p.accept("modify", "source"):
		s.Source = p.pipeSource(p.pipeKeys(keyForwarding, keyUsers))
	case p.accept("modify", "sink"):
		if s.Sink = p.pipeSink(); s.Sink.String() == "" {
			p.fail(errorf(CodeInvalid, "Invalid parameters: MODIFY SINK names nothing to change"))
		}
	default:
		p.unexpected()
	}
	return s
}

// switchPipe reads what follows START PIPE or STOP PIPE.
func (p *parser) switchPipe(stop bool) Statement {
	s := &SwitchPipe{Name: p.ident(MaxPipeName), Stop: stop}
	if p.accept("database") {
		s.Databases = p.databases()
	}
	return s
}

// skipPipe reads what follows SKIP PIPE.
func (p *parser) skipPipe() Statement {
	name := p.ident(MaxPipeName)
	p.expect("task")
	before, after, _ := strings.Cut(p.stringLit(), "-")
	vgroup, badVgroup := strconv.ParseUint(before, 10, 64)
	index, badIndex := strconv.ParseUint(after, 10, 64)
	if badVgroup != nil || badIndex != nil {
		p.fail(errorf(CodeInvalid, "Invalid parameters: a task is named as in SHOW REPLICATION TASKS, such as '2-938'"))
	}
	return &SkipPipe{Name: name, Vgroup: vgroup, Index: index}
}

// MaxLast is how far back hosts remember when their pipes did what.
const MaxLast = 24 * time.Hour

// lastSpan reads [LAST duration].
func (p *parser) lastSpan() Duration {
	if !p.accept("last") {
		return Duration{}
	}
	d := p.duration()
	if length, _ := d.Fixed(); length < time.Second || length > MaxLast {
		p.fail(errorf(CodeOutOfRange, "Value out of range: LAST takes 1s to 1d; without it, all is counted since the hosts started"))
	}
	return d
}

// databases reads db, ...
func (p *parser) databases() []string {
	return commaList(p, func() string { return p.ident(MaxDatabaseName) })
}

func (s *CreatePipe) String() string {
	source := s.Source.String()
	return "CREATE PIPE " + when(s.IfNotExists, "IF NOT EXISTS ") + quoteName(s.Name) +
		when(source != "", " WITH SOURCE ("+source+")") + " WITH SINK (" + s.Sink.String() + ")"
}

func (s *AlterPipe) String() string {
	source, sink := s.Source.String(), s.Sink.String()
	return "ALTER PIPE " + quoteName(s.Name) + when(s.Add != nil, " ADD DATABASE "+joinNames(s.Add)) + when(s.AddAll, " ADD ALL DATABASES") +
		when(source != "", " MODIFY SOURCE ("+source+")") + when(sink != "", " MODIFY SINK ("+sink+")")
}

func (s *SwitchPipe) String() string {
	return when(s.Stop, "STOP") + when(!s.Stop, "START") + " PIPE " + quoteName(s.Name) + when(len(s.Databases) > 0, " DATABASE "+joinNames(s.Databases))
}

func (s *DropPipe) String() string {
	return "DROP PIPE " + when(s.IfExists, "IF EXISTS ") + quoteName(s.Name)
}

func (s *RepairPipe) String() string { return "REPAIR PIPE " + quoteName(s.Name) }

func (s *SkipPipe) String() string {
	return fmt.Sprintf("SKIP PIPE %s TASK '%d-%d'", quoteName(s.Name), s.Vgroup, s.Index)
}

func (s *Replicate) String() string {
	return "ALTER DATABASE " + quoteName(s.Database) + " REPLICATE " + when(s.On, "1") + when(!s.On, "0")
}

func (s *ReadOnly) String() string {
	return "ALTER DATABASE " + quoteName(s.Database) + " READONLY " + when(s.On, "1") + when(!s.On, "0")
}

func (s *TakeSchema) String() string {
	return "ALTER DATABASE " + quoteName(s.Database) + " SCHEMA OWNER LOCAL"
}

// Needs implements Statement.
func (*CreatePipe) Needs() []Need { return super }

// Needs implements Statement.
func (*AlterPipe) Needs() []Need { return super }

// Needs implements Statement.
func (*SwitchPipe) Needs() []Need { return super }

// Needs implements Statement.
func (*DropPipe) Needs() []Need { return super }

// Needs implements Statement.
func (*RepairPipe) Needs() []Need { return super }

// Needs implements Statement.
func (*SkipPipe) Needs() []Need { return super }

// Needs implements Statement.
func (*Replicate) Needs() []Need { return super }

// Needs implements Statement.
func (*TakeSchema) Needs() []Need { return super }

// Needs implements Statement.
func (*ReadOnly) Needs() []Need { return super }
