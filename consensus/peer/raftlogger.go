package peer

import "fmt"

// RaftLogger is the raft.Logger of data hosts and of the arbitrator. It discards the library's
// output, which is of no use to operators. It keeps the panics, which indicate a broken invariant
// and stop only the affected group (R5 in docs/internals/quorum.md).
type RaftLogger struct{}

// Debug discards the message.
func (RaftLogger) Debug(...any) {}

// Debugf discards the message.
func (RaftLogger) Debugf(string, ...any) {}

// Info discards the message.
func (RaftLogger) Info(...any) {}

// Infof discards the message.
func (RaftLogger) Infof(string, ...any) {}

// Warning discards the message.
func (RaftLogger) Warning(...any) {}

// Warningf discards the message.
func (RaftLogger) Warningf(string, ...any) {}

// Error discards the message.
func (RaftLogger) Error(...any) {}

// Errorf discards the message.
func (RaftLogger) Errorf(string, ...any) {}

// Fatal panics with the message.
func (RaftLogger) Fatal(v ...any) { panic(fmt.Sprint(v...)) }

// Fatalf panics with the message.
func (RaftLogger) Fatalf(format string, v ...any) { panic(fmt.Sprintf(format, v...)) }

// Panic panics with the message.
func (RaftLogger) Panic(v ...any) { panic(fmt.Sprint(v...)) }

// Panicf panics with the message.
func (RaftLogger) Panicf(format string, v ...any) { panic(fmt.Sprintf(format, v...)) }
