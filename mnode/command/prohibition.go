package command

import (
	"slices"
)

// A Prohibition describes a command that forbids something that was allowed. Such a command
// succeeds only once the leaders enforce it; see node/host/prohibition.go.
type Prohibition struct {
	Database string // the only database that it affects; empty for all
	StopsLog bool   // the vgroups of that database may accept no log entry afterwards
}

// ProhibitionOf reports whether c is a prohibition, and describes it. Apply counts prohibitions, so
// a change of this list needs a feature level.
func ProhibitionOf(c Command) (Prohibition, bool) {
	switch c := c.(type) {
	case DropUser, DropPipe, LogOut, ImportDrops:
		return Prohibition{}, true
	case ImportUser:
		return Prohibition{}, c.Restricts()
	case AlterUser:
		return Prohibition{}, c.Hash != "" || c.Account.disablesAny()
	case RevokeRights:
		return Prohibition{Database: c.Grant.Database}, true
	case SetReadOnly:
		return Prohibition{Database: c.Database}, c.On
	case SetDegrade:
		return Prohibition{Database: c.Database, StopsLog: true}, c.After != 0
	case SetMaxBackfill:
		return Prohibition{Database: c.Database}, c.Limit != 0
	case DropDatabase:
		return Prohibition{Database: c.Name, StopsLog: true}, true
	case SetReplicate:
		return Prohibition{Database: c.Database}, !c.On
	case SwitchPipe:
		return Prohibition{}, c.Stop
	}
	return Prohibition{}, false
}

func (a Account) disablesAny() bool {
	options := []*bool{a.Enable, a.Sysinfo, a.CreateDB, a.ImportUsers, a.Super}
	return slices.ContainsFunc(options, func(on *bool) bool { return on != nil && !*on })
}
