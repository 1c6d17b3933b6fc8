package sql

import (
	"fmt"
	"math"
	"strings"
)

// The tables of Grammar are made of those that the parser reads by.

func optionTable() [][]string {
	rows := [][]string{{"option", "values", "default"}}
	for _, o := range options {
		_, preset, _ := strings.Cut(o.defaultSetting().String(), " ")
		rows = append(rows, []string{strings.ToUpper(strings.ReplaceAll(o.names, " ", ", ")), o.values(), preset})
	}
	return rows
}

// values says what an option takes.
func (o *option) values() string {
	switch {
	case o.choices != "":
		return "'" + strings.ReplaceAll(o.choices, " ", "', '") + "'"
	case o.form == formText:
		return "a text"
	case o.form == formSpan:
		return minutesText(o.min) + " to " + minutesText(o.max)
	case o.max >= anyInt:
		return fmt.Sprint(o.min, " or more")
	}
	return fmt.Sprint(o.min, " to ", o.max)
}

// typeTexts say what the types hold whose range does not say it.
var typeTexts = map[Type]string{
	TypeBool:      "TRUE or FALSE",
	TypeUBigInt:   fmt.Sprint("0 to ", uint64(math.MaxUint64)),
	TypeFloat:     "a floating-point number of 32 bits",
	TypeDouble:    "a floating-point number of 64 bits",
	TypeTimestamp: "a time, in the precision of the database",
	TypeVarchar:   fmt.Sprint("a text of at most n bytes, n up to ", maxVarcharBytes),
	TypeNChar:     fmt.Sprint("a text of at most n characters, n up to ", maxNCharChars),
	TypeVarBinary: "at most n bytes",
	TypeGeometry:  "at most n bytes, kept as they are given",
	TypeBlob:      "bytes, without a declared length",
	TypeJSON:      "a JSON text; only as the single tag of a super table",
	TypeDecimal:   "not in this version",
}

func typeTable() [][]string {
	rows := [][]string{{"type", "holds"}}
	for t := TypeBool; int(t) < len(types); t++ {
		if !t.Valid() {
			continue
		}
		length := when(t == TypeVarchar || t == TypeNChar || t == TypeVarBinary || t == TypeGeometry, "(n)")
		names, holds := t.String()+length, typeTexts[t]
		for word, same := range typeNames { // no type has more than two names
			if same == t && word != fold(t.String()) {
				names += ", " + strings.ToUpper(word) + length
			}
		}
		if holds == "" && t.Integer() {
			holds = fmt.Sprint(types[t].min, " to ", types[t].max)
		}
		rows = append(rows, []string{names, holds})
	}
	return rows
}

// showTexts say what follows the words of each SHOW that this version runs, and what it lists.
var showTexts = map[ShowKind]struct{ rest, lists string }{
	ShowDatabases:            {"", "the names of the databases"},
	ShowTables:               {" [LIKE 'pattern']", "tables"},
	ShowStables:              {" [LIKE 'pattern']", "super tables"},
	ShowDroppedDatabases:     {"", "databases that UNDROP can bring back"},
	ShowDroppedTables:        {"", "tables that UNDROP can bring back"},
	ShowDnodes:               {"", "the data hosts and the arbitrator"},
	ShowMnodes:               {"", "the replicas of the metadata"},
	ShowVgroups:              {"", "shards, and how safe their rows are"},
	ShowClusterAlive:         {"", "whether the cluster serves"},
	ShowClusterDatabases:     {"", "databases with options and state"},
	ShowClusterVariables:     {"", "settings that all hosts must share"},
	ShowCluster:              {"", "the cluster's identity and level"},
	ShowVariables:            {"", "the settings of the host that answers"},
	ShowUsers:                {"", "accounts"},
	ShowGrants:               {"", "who may read and write what"},
	ShowFailovers:            {"", "changes of master, with their causes"},
	ShowAlarms:               {"", "what is wrong now"},
	ShowTransactions:         {"", "changes of the cluster under way"},
	ShowBalancePlan:          {"", "what balancing moves next, why and when"},
	ShowPipes:                {"", "pipes to other clusters, and how they do"},
	ShowReplicationStreams:   {"", "how far each pipe is at each vgroup"},
	ShowReplicationTasks:     {"", "pending, failed and recent batches"},
	ShowReplicationMetrics:   {" [LAST 30s]", "batches, lag and rows of each pipe"},
	ShowReplicationSkips:     {"", "all that SKIP PIPE has passed over"},
	ShowReplicationDatabases: {"", "pipes, schema owner and READONLY of each"},
	ShowReplicationSources:   {"", "who ships to this cluster, and how far"},
	ShowCreateDatabase:       {" db", "the options of a database"},
	ShowCreateStable:         {" stable", "the statement that makes it as it is now"},
	ShowCreateTable:          {" table", "the same for any table"},
	ShowTags:                 {" table", "its tags, with their values"},
}

func showTable() [][]string {
	rows := [][]string{{"statement", "lists"}}
	for _, s := range shows {
		if text, ok := showTexts[s.kind]; ok {
			words := strings.ToUpper(strings.Join(s.words, " "))
			rows = append(rows, []string{"SHOW " + when(s.kind.inDatabase(), "[db.]") + words + text.rest, text.lists})
		}
	}
	return rows
}
