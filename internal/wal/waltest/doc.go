// Package waltest provides test doubles for package wal. [Disk] is an in-memory disk that loses
// unsynced data, for WAL tests and the simulator. [MemoryLog] is an in-memory log for tests that
// need no disk.
//
// Disk duplicates none of the log's logic: tests run the real log on it.
package waltest
