package mnode

import (
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// These aliases remain until the callers import the new packages.

const BalanceAsConfigured = meta.BalanceAsConfigured
const BalanceOff = meta.BalanceOff
const BalanceOn = meta.BalanceOn
const CodeConflict = meta.CodeConflict
const CodeCreating = meta.CodeCreating
const CodeDatabaseExists = meta.CodeDatabaseExists
const CodeDnodeExists = meta.CodeDnodeExists
const CodeMnodeMaster = meta.CodeMnodeMaster
const CodeNoDatabase = meta.CodeNoDatabase
const CodeNoDnode = meta.CodeNoDnode
const CodeNoTransaction = meta.CodeNoTransaction
const CodeNoVgroup = meta.CodeNoVgroup
const CodeOptions = meta.CodeOptions
const CodeOutOfDnodes = meta.CodeOutOfDnodes
const CodeOutOfMemory = meta.CodeOutOfMemory
const CodeOutOfVnodes = meta.CodeOutOfVnodes
const CodeParameter = meta.CodeParameter
const CodeRefused = meta.CodeRefused
const Creating = meta.Creating
const DefaultPassword = meta.DefaultPassword
const Dropping = meta.Dropping
const Formed = meta.Formed
const MaxReplica = meta.MaxReplica
const NoPipes = meta.NoPipes
const RemovalUnacknowledged = meta.RemovalUnacknowledged
const Sealed = meta.Sealed
const Shipping = meta.Shipping
const Switched = meta.Switched

type Arbitrator = meta.Arbitrator
type Cluster = meta.Cluster
type Database = meta.Database
type Date = meta.Date
type Definition = meta.Definition
type Dnode = meta.Dnode
type Drain = meta.Drain
type Error = meta.Error
type Failover = meta.Failover
type Grace = meta.Grace
type Grant = meta.Grant
type Group = meta.Group
type GroupState = meta.GroupState
type History = meta.History
type KnownSink = meta.KnownSink
type Labels = meta.Labels
type Member = meta.Member
type Moment = meta.Moment
type Option = meta.Option
type Options = meta.Options
type Pipe = meta.Pipe
type PipeSink = meta.PipeSink
type Request = meta.Request
type RestoreMark = meta.RestoreMark
type Result = meta.Result
type SQL = meta.SQL
type SavedGrant = meta.SavedGrant
type SchemaOwner = meta.SchemaOwner
type Scope = meta.Scope
type Skip = meta.Skip
type Split = meta.Split
type SplitPhase = meta.SplitPhase
type Switch = meta.Switch
type Trashed = meta.Trashed
type User = meta.User
type View = meta.View

var DecodeView = meta.DecodeView
var DefaultOptions = meta.DefaultOptions
var EncodeView = meta.EncodeView
var FormatMinutes = meta.FormatMinutes
var HashPassword = meta.HashPassword
var KeepOf = meta.KeepOf
var Loopback = meta.Loopback
var MachineName = meta.MachineName
var MissingDirectoryMessage = meta.MissingDirectoryMessage
var NotInTrash = meta.NotInTrash
var ParseLabels = meta.ParseLabels
var Proof = meta.Proof
var ProofClause = meta.ProofClause
var Shard = meta.Shard

type Account = command.Account
type AdoptUser = command.AdoptUser
type AlterPipe = command.AlterPipe
type AlterReplica = command.AlterReplica
type AlterRetention = command.AlterRetention
type AlterUser = command.AlterUser
type BeginRound = command.BeginRound
type BootstrapCluster = command.BootstrapCluster
type ChangeSecret = command.ChangeSecret
type Command = command.Command
type CreateDatabase = command.CreateDatabase
type CreateDnode = command.CreateDnode
type CreatePipe = command.CreatePipe
type CreateUser = command.CreateUser
type Define = command.Define
type DrainMachine = command.DrainMachine
type DropDatabase = command.DropDatabase
type DropDnode = command.DropDnode
type DropPipe = command.DropPipe
type DropUser = command.DropUser
type Envelope = command.Envelope
type ForgetTables = command.ForgetTables
type GrantRights = command.GrantRights
type InheritRestoreMark = command.InheritRestoreMark
type Kill = command.Kill
type LearnSink = command.LearnSink
type MoveGroup = command.MoveGroup
type NoteBackup = command.NoteBackup
type PipeChange = command.PipeChange
type PurgeDatabase = command.PurgeDatabase
type Recover = command.Recover
type ReleaseGrants = command.ReleaseGrants
type Renumbered = command.Renumbered
type RepairPipe = command.RepairPipe
type RestoreDnode = command.RestoreDnode
type RestoreUser = command.RestoreUser
type RevokeRights = command.RevokeRights
type SetArbitrator = command.SetArbitrator
type SetBalance = command.SetBalance
type SetLabels = command.SetLabels
type SetReadOnly = command.SetReadOnly
type SetReplicate = command.SetReplicate
type SetSchemaOwner = command.SetSchemaOwner
type SkipEntries = command.SkipEntries
type SplitDatabase = command.SplitDatabase
type SwitchPipe = command.SwitchPipe
type UndrainMachine = command.UndrainMachine
type UndropDatabase = command.UndropDatabase

var DecodeEnvelope = command.DecodeEnvelope
var RecoverCommand = command.NewRecover

const DroppedDirectory = plan.DroppedDirectory
const MaxLastPass = plan.MaxLastPass
const NewDirectory = plan.NewDirectory
const OtherCause = plan.OtherCause
const OtherCluster = plan.OtherCluster
const RemovalBlocked = plan.RemovalBlocked
const SettingsDiffer = plan.SettingsDiffer
const Unresolved = plan.Unresolved

type BalanceConfig = plan.BalanceConfig
type DefinitionRequest = plan.DefinitionRequest
type DefinitionStep = plan.DefinitionStep
type DiskPressure = plan.DiskPressure
type GroupReport = plan.GroupReport
type PlanRow = plan.BalanceRow
type Quota = plan.Quota
type Report = plan.Report
type Scrub = plan.Scrub
type Shipped = plan.Shipped
type Task = plan.Task
type Unready = plan.Unready
type Usage = plan.Usage

var FoundNewDirectory = plan.FoundNewDirectory
var UnrecordedHistory = plan.UnrecordedHistory
var WithRecorded = plan.WithRecordedTasks
