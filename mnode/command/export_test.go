package command

// Kind, Kinds and KindOf expose the table of commands to envelope_test.go, which is an external
// test because it imports package commandtest.
type Kind = kind

var Kinds, KindOf = kinds, kindOf
