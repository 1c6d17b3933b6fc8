package command

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestDefinitionsOnOneTableAreLimitedInSize(t *testing.T) {
	const textBytes = maxDefinitionBytes / 8
	v := &meta.View{}
	run := func(c Command) meta.Result { return Envelope{At: t0, Command: c}.Apply(v, v.Index+1, id.Term(1)) }
	run(bootstrap)
	run(onFirstDnode("d", ""))
	for i := range 9 {
		r := run(Define{Database: "d", Table: "s", Alter: true, Text: meta.SQL(strings.Repeat(fmt.Sprint(i), textBytes))})
		if refused := r.Err != nil; refused != (i == 8) {
			t.Errorf("statement %d: %v; want only the last one refused", i, r.Error())
		}
	}
}

func TestEachTableOfADefinitionHasANumber(t *testing.T) {
	v := &meta.View{}
	run := func(c Command) meta.Result { return Envelope{At: t0, Command: c}.Apply(v, v.Index+1, id.Term(1)) }
	run(bootstrap)
	run(onFirstDnode("d", ""))
	shards := len(v.Databases[0].Groups)
	var names []string
	for i := 0; len(names) < 3; i++ {
		if name := fmt.Sprint("s", i); meta.Shard(name, shards) == 0 {
			names = append(names, name)
		}
	}
	drop := Define{Database: "d", Table: names[2], Drop: true}
	run(drop)
	first := run(Define{Database: "d", Table: names[0], Alter: true, Tables: names})
	if next := run(drop); next.Number != first.Number+3 {
		t.Errorf("a DROP after three tables with %+v got %+v", first, next)
	}
}
