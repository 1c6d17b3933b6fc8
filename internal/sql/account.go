package sql

import (
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file parses and prints the statements for users and grants, which ast.go declares. Errors
// and String never include a password.

// createUser parses the rest of CREATE USER.
func (p *parser) createUser() Statement {
	p.secret = true
	s := &CreateUser{IfNotExists: p.accept("if", "not", "exists"), Name: p.userName(), Password: p.password()}
	p.account(&s.Account)
	return s
}

// alterUser parses the rest of ALTER USER.
func (p *parser) alterUser() Statement {
	p.secret = true
	s := &AlterUser{Name: p.userName()}
	p.account(&s.Account)
	if s.Account == (Account{}) || p.is("pass") {
		s.Password = p.password()
		p.account(&s.Account)
	}
	return s
}

// settings returns the keyword of each account setting and a pointer to its field in a.
func (a *Account) settings() []accountSetting {
	return []accountSetting{
		{"enable", &a.Enable},
		{"sysinfo", &a.Sysinfo},
		{"createdb", &a.CreateDB},
		{"importusers", &a.ImportUsers},
		{"super", &a.Super},
	}
}

type accountSetting struct {
	name  string
	field **bool
}

// account parses ENABLE, SYSINFO, CREATEDB, IMPORTUSERS and SUPER, each followed by 0 or 1, in any order.
func (p *parser) account(a *Account) {
	for found := true; found; {
		found = false
		for _, s := range a.settings() {
			if *s.field == nil && p.accept(s.name) {
				on := p.uint(1) == 1
				*s.field, found = &on, true
			}
		}
	}
	p.unsupported("the user option ", []string{"host", "add host", "drop host", "is_import", "privilege"})
}

// privilege parses {READ | INSERT | WRITE | ACK | ALL | REPLICATE | UPLOAD}, ... ON db.table {TO | FROM} user.
func (p *parser) privilege(preposition string) *Grant {
	var privileges Privilege
	for {
		switch {
		case p.accept("read"):
			privileges |= Read
		case p.accept("insert"):
			privileges |= Inserting
		case p.accept("write"):
			privileges |= Write
		case p.accept("ack"):
			privileges |= Acknowledging
		case p.accept("replicate"):
			privileges |= Replication
		case p.accept("upload"):
			privileges |= Uploading
		case p.accept("all"):
			privileges |= All
		default:
			p.unsupported("the privilege ", []string{"alter", "subscribe"})
			p.unexpected()
		}
		if !p.acceptSymbol(",") {
			break
		}
	}
	p.expect("on")

	on := p.scope()
	if forPipes := privileges & (Replication | Uploading); forPipes != 0 && on.Table != "" {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: %s applies to whole databases: use ON %s",
			forPipes, Scope{Database: on.Database}))
	}
	if p.is("with") {
		p.fail(Unsupported("a privilege with a condition"))
	}

	p.expect(preposition)
	return &Grant{Privilege: privileges, On: on, User: p.userName()}
}

// scope parses *.*, db.* or db.table.
func (p *parser) scope() Scope {
	if p.acceptSymbol("*") {
		p.expectSymbol(".")
		p.expectSymbol("*")
		return Scope{}
	}
	s := Scope{Database: p.ident(MaxDatabaseName)}
	if p.err == nil && !p.isSymbol(".") {
		p.fail(errorf(errcode.Syntax, "syntax error after ON %s: want %s.* or %s.table",
			quoteName(s.Database), quoteName(s.Database), quoteName(s.Database)))
	}
	p.expectSymbol(".")
	if !p.acceptSymbol("*") {
		s.Table = p.tableIdent()
	}
	return s
}

// userName parses a user name.
func (p *parser) userName() string {
	if len(p.tok.text) > maxUserName {
		p.fail(errorf(errcode.NameTooLong, "Name or password too long: user %s: %d bytes, at most %d",
			clip(p.tok.text), len(p.tok.text), maxUserName))
	}
	return p.ident(maxUserName)
}

// password parses PASS 'p'. Its errors do not include the password.
func (p *parser) password() string {
	p.expect("pass")
	if p.tok.kind != text && p.err == nil && p.tok.kind != end {
		p.fail(errorf(errcode.Syntax, "syntax error after PASS: the password must be in quotes"))
	}
	s := p.stringLit()
	switch {
	case p.err != nil:
	case s == "":
		p.fail(errorf(errcode.NoPassword, "Password can not be empty"))
	case len(s) > maxPassword:
		p.fail(errorf(errcode.NameTooLong, "Name or password too long: password of %d bytes, at most %d", len(s), maxPassword))
	case len(s) < minPassword:
		p.fail(errorf(errcode.Invalid, "Invalid parameters: password of %d bytes, at least %d", len(s), minPassword))
	}
	return s
}

// maskedPassword replaces the password in a printed statement, so that the statement is safe to log.
const maskedPassword = " PASS '********'"

// String implements Statement.
func (s *CreateUser) String() string {
	return "CREATE USER " + when(s.IfNotExists, "IF NOT EXISTS ") + quoteName(s.Name) + maskedPassword + s.Account.String()
}

// String implements Statement.
func (s *AlterUser) String() string {
	return "ALTER USER " + quoteName(s.Name) + when(s.Password != "", maskedPassword) + s.Account.String()
}

// String returns the settings as they follow the user name in SQL, each preceded by a space.
func (a Account) String() string {
	var b strings.Builder
	for _, s := range a.settings() {
		if *s.field != nil {
			b.WriteString(" " + strings.ToUpper(s.name) + when(**s.field, " 1") + when(!**s.field, " 0"))
		}
	}
	return b.String()
}

// String implements Statement.
func (s *DropUser) String() string { return "DROP USER " + quoteName(s.Name) }

// String implements Statement.
func (s *Grant) String() string {
	return "GRANT " + s.Privilege.String() + " ON " + s.On.String() + " TO " + quoteName(s.User)
}

// String implements Statement.
func (s *Revoke) String() string {
	return "REVOKE " + s.Privilege.String() + " ON " + s.On.String() + " FROM " + quoteName(s.User)
}

// String returns the privilege in GRANT syntax.
func (p Privilege) String() string {
	var words []string
	take := func(part Privilege, word string) {
		if p&part == part {
			words = append(words, word)
			p &^= part
		}
	}
	take(All, "ALL")
	take(Read, "READ")
	take(Write, "WRITE")
	take(Inserting, "INSERT")
	take(Acknowledging, "ACK")
	take(Replication, "REPLICATE")
	take(Uploading, "UPLOAD")
	if len(words) == 0 {
		return "nothing"
	}
	return strings.Join(words, ", ")
}

// String returns the scope in GRANT syntax.
func (s Scope) String() string {
	switch {
	case s.Database == "":
		return "*.*"
	case s.Table == "":
		return quoteName(s.Database) + ".*"
	}
	return quoteName(s.Database) + "." + quoteName(s.Table)
}
