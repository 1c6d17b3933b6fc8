package host

import "github.com/tarbitrator/tarbitrator/node/host/record"

// These aliases remain until the callers import the new packages.

type Record = record.Record
type Recovery = record.Recovery

var OpenLineages = record.OpenLineages
var OpenRecord = record.Open
var ReadIdentity = record.ReadIdentity
