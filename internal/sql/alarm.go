package sql

import (
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file parses and prints the statements about alarms on values. Package node/valuealarm runs them.

const (
	// MaxAlarmName limits the name of an alarm, in bytes.
	MaxAlarmName = 64
	// MaxAlarmBytes limits a CREATE ALARM, which the metadata stores.
	MaxAlarmBytes = 2 << 10
	// MaxAckComment limits the COMMENT of ACK ALARM, in bytes.
	MaxAckComment = 400
	maxAlarmDelay = 366 * 24 * time.Hour
)

// CreateAlarm is CREATE [OR REPLACE] ALARM name ON table WHEN {condition | [field] SILENT} [FOR duration] [UNTIL condition]
// [SINCE 'time'].
type CreateAlarm struct {
	Name        string
	IfNotExists bool
	OrReplace   bool
	Table       TableName

	When  Expr          // nil for SILENT
	Field string        // the field that SILENT watches; empty for the whole series
	For   time.Duration // the on-delay; zero without FOR
	Until Expr          // nil without UNTIL
	Since string        // the time of creation, which a backup preserves; empty means now
}

// DropAlarm is DROP ALARM [IF EXISTS] name.
type DropAlarm struct {
	Name     string
	IfExists bool
}

// ClearAlarm is CLEAR ALARM name [WHERE condition].
type ClearAlarm struct {
	Name  string
	Where Expr // on tags; nil for all series
}

// AckAlarm is ACK ALARM name [WHERE condition] [COMMENT 'text'].
type AckAlarm struct {
	Name    string
	Where   Expr // on tags; nil for all series
	Comment string
}

// createAlarm parses the rest of CREATE ALARM.
func (p *parser) createAlarm(orReplace bool) *CreateAlarm {
	s := &CreateAlarm{OrReplace: orReplace, IfNotExists: !orReplace && p.accept("if", "not", "exists")}
	s.Name = p.ident(MaxAlarmName)
	p.expect("on")
	s.Table = p.tableName()

	p.expect("when")
	if p.isSilentField() {
		s.Field = p.ident(MaxName)
		p.expect("silent", "for")
		s.For = p.alarmDelay()
	} else if p.accept("silent", "for") {
		s.For = p.alarmDelay()
	} else {
		s.When = p.expr()
		if p.accept("for") {
			s.For = p.alarmDelay()
		}
		if p.accept("until") {
			s.Until = p.expr()
		}
	}

	if p.accept("since") {
		s.Since = p.stringLit()
	}
	return s
}

// isSilentField reports whether a field and SILENT follow. A condition such as NOT silent reads a field of that name.
func (p *parser) isSilentField() bool {
	startsCondition := p.tok.kind == symbol || p.is("not") || p.is("case")
	return !startsCondition && p.peek().is("silent")
}

// alarmDelay parses the duration after FOR.
func (p *parser) alarmDelay() time.Duration {
	delay := p.wholeSeconds("FOR", "minutes, hours, days")
	if delay > maxAlarmDelay {
		p.fail(errorf(errcode.OutOfRange, "Value out of range: FOR is at most 366d"))
	}
	return delay
}

// clearAlarm parses the rest of CLEAR ALARM.
func (p *parser) clearAlarm() *ClearAlarm {
	s := &ClearAlarm{Name: p.ident(MaxAlarmName)}
	if p.accept("where") {
		s.Where = p.expr()
	}
	return s
}

// ackAlarm parses the rest of ACK ALARM.
func (p *parser) ackAlarm() *AckAlarm {
	s := &AckAlarm{Name: p.ident(MaxAlarmName)}
	if p.accept("where") {
		s.Where = p.expr()
	}
	if p.accept("comment") {
		s.Comment = p.stringLit()
	}

	if len(s.Comment) > MaxAckComment {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: COMMENT has %d bytes, at most %d: shorten it", len(s.Comment), MaxAckComment))
	} else if !utf8.ValidString(s.Comment) {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: COMMENT must be valid UTF-8"))
	}
	return s
}

// Trigger returns the part of the statement that says when the alarm is raised, such as "level > 90 FOR 5m".
func (s *CreateAlarm) Trigger() string {
	text := "SILENT"
	if s.Field != "" {
		text = quoteName(s.Field) + " SILENT"
	}
	if s.When != nil {
		text = s.When.String()
	}
	if isRef(s.When, "silent") { // a field of that name
		text = "(" + text + ")"
	}
	return text + when(s.For != 0, " FOR "+formatDelay(s.For))
}

// formatDelay formats whole seconds in the largest unit that divides them.
func formatDelay(d time.Duration) string {
	if d%time.Minute == 0 {
		return formatMinutes(int64(d / time.Minute))
	}
	return fmt.Sprintf("%ds", d/time.Second)
}

// String implements Statement.
func (s *CreateAlarm) String() string {
	text := "CREATE " + when(s.OrReplace, "OR REPLACE ") + "ALARM " + when(s.IfNotExists, "IF NOT EXISTS ") + quoteName(s.Name)
	text += " ON " + s.Table.String() + " WHEN " + s.Trigger()
	if s.Until != nil {
		text += " UNTIL " + s.Until.String()
	}
	return text + when(s.Since != "", " SINCE "+col.Quote(s.Since))
}

// Permissions implements Statement. Dropping or clearing the alarm needs the same.
func (s *CreateAlarm) Permissions() []Permission {
	return []Permission{{Right: RightRead, On: s.Table}, s.Table.onDatabase(RightWrite)}
}

// String implements Statement.
func (s *DropAlarm) String() string {
	return "DROP ALARM " + when(s.IfExists, "IF EXISTS ") + quoteName(s.Name)
}

// Permissions implements Statement. The executor checks those of the alarm's CREATE ALARM.
func (*DropAlarm) Permissions() []Permission { return nil }

// String implements Statement.
func (s *ClearAlarm) String() string {
	text := "CLEAR ALARM " + quoteName(s.Name)
	if s.Where != nil {
		text += " WHERE " + s.Where.String()
	}
	return text
}

// Permissions implements Statement. The executor checks those of the alarm's CREATE ALARM.
func (*ClearAlarm) Permissions() []Permission { return nil }

// String implements Statement.
func (s *AckAlarm) String() string {
	text := "ACK ALARM " + quoteName(s.Name)
	if s.Where != nil {
		text += " WHERE " + s.Where.String()
	}
	return text + when(s.Comment != "", " COMMENT "+col.Quote(s.Comment))
}

// Permissions implements Statement. The executor checks RightAck on the alarm's table.
func (*AckAlarm) Permissions() []Permission { return nil }
