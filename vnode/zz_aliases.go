package vnode

import (
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// These aliases remain until the callers import the new packages.

const BatchRows = scan.BatchRows
const MaxColumns = catalog.MaxColumns
const MaxNameBytes = catalog.MaxNameBytes
const MaxTags = catalog.MaxTags
const MinGrace = apply.MinGrace

type AggregateRequest = scan.AggregateRequest
type AlignStable = op.AlignStable
type Alter = op.Alter
type CreateChild = op.CreateChild
type CreateStable = op.CreateStable
type CreateTable = op.CreateTable
type Cursor = delta.Cursor
type Date = op.Date
type Delete = op.Delete
type Delivery = delta.Delivery
type DeliveryResult = delta.DeliveryResult
type Export = scan.Export
type Grace = catalog.Grace
type Insert = op.Insert
type MergeStable = op.MergeStable
type Numbered = op.Numbered
type Op = op.Op
type Purge = op.Purge
type Range = block.Range
type Result = op.Result
type RowCounts = delta.RowCounts
type ScanRequest = scan.Request
type Schema = catalog.Schema
type SchemaHash = catalog.SchemaHash
type SetKeep = op.SetKeep
type SetTags = op.SetTags
type Stable = catalog.Stable
type Statement = op.Statement
type StatementID = op.StatementID
type StreamID = op.StreamID
type Summary = delta.Summary
type Table = catalog.Table
type TableRows = op.TableRows
type Trash = op.Trash
type Trashed = catalog.Trashed
type Undrop = op.Undrop
type Using = op.Using
type VersionedRows = scan.VersionedRows
type Window = scan.Window
type Yield = scan.Yield

var AlterationBytes = catalog.AlterationBytes
var DefinitionBytes = catalog.DefinitionBytes
var Mean = scan.Mean
var OtherStableError = fault.OtherStableError
var PlanAlignment = apply.PlanAlignment
var PositionOf = op.PositionOf
