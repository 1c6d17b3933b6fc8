package host

import (
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/node/status"
)

// These aliases remain until the callers import the new packages.

type Record = record.Record
type Recovery = record.Recovery

var OpenLineages = record.OpenLineages
var OpenRecord = record.Open
var ReadIdentity = record.ReadIdentity

const DnodeReady = status.DnodeReady

type DnodeRow = status.DnodeRow
type GroupRow = status.GroupRow
type MemberRow = status.MemberRow
type Overview = status.Overview
type SnapshotProgress = status.SnapshotProgress
type Verdict = status.Verdict
