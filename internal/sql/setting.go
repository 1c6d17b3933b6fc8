package sql

import (
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// AlterSetting is ALTER CLUSTER SET name {value | DEFAULT}, or the TDengine form
// ALTER ALL DNODES 'name' 'value'.
type AlterSetting struct {
	Name  string
	Value string // in the syntax of the configuration file; empty means the default
}

// alterSetting parses the rest of ALTER CLUSTER SET.
func (p *parser) alterSetting() Statement {
	if p.tok.kind != word && p.tok.kind != text {
		p.unexpected()
	}
	name, value := p.settingWord(), ""
	switch {
	case p.accept("default"):
	case p.tok.kind == text, p.tok.kind == integer, p.tok.kind == span:
		value = p.settingWord()
	default:
		p.unexpected()
	}
	return &AlterSetting{Name: name, Value: value}
}

// settingWord returns the text of the next token, which may be a string or a reserved word.
func (p *parser) settingWord() string {
	if p.tok.kind == text {
		return p.utf8Lit()
	}
	s := p.tok.text
	p.advance()
	return s
}

// alterAllDnodes parses the setting after ALTER ALL DNODES: 'key value' or 'key' 'value'.
func (p *parser) alterAllDnodes() Statement {
	name, value, hasValue := strings.Cut(strings.TrimSpace(p.utf8Lit()), " ")
	if !hasValue {
		value = p.utf8Lit()
	}
	return &AlterSetting{Name: name, Value: strings.TrimSpace(value)}
}

// String implements Statement.
func (s *AlterSetting) String() string {
	return "ALTER CLUSTER SET " + col.Quote(s.Name) + " " + col.Quote(s.Value)
}

// Permissions implements Statement.
func (*AlterSetting) Permissions() []Permission { return superUserOnly }
