package peer

import "fmt"

// RaftLogger is the raft.Logger of data hosts and of the arbitrator. It discards the library's
// output, which is of no use to operators. It keeps the panics, which indicate a broken invariant
// and stop only the affected group (R5).
type RaftLogger struct{}

func (RaftLogger) Debug(...any)            {}
func (RaftLogger) Debugf(string, ...any)   {}
func (RaftLogger) Info(...any)             {}
func (RaftLogger) Infof(string, ...any)    {}
func (RaftLogger) Warning(...any)          {}
func (RaftLogger) Warningf(string, ...any) {}
func (RaftLogger) Error(...any)            {}
func (RaftLogger) Errorf(string, ...any)   {}

func (RaftLogger) Fatal(v ...any)                 { panic(fmt.Sprint(v...)) }
func (RaftLogger) Fatalf(format string, v ...any) { panic(fmt.Sprintf(format, v...)) }
func (RaftLogger) Panic(v ...any)                 { panic(fmt.Sprint(v...)) }
func (RaftLogger) Panicf(format string, v ...any) { panic(fmt.Sprintf(format, v...)) }
