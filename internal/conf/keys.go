package conf

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file lists all configuration keys: those that tnode uses, and those of TDengine that it
// ignores or rejects. To add a key, add a field to Config and a row to keysOf.

// key describes one configuration key. The table of keys drives the parser, SHOW VARIABLES,
// tnode start -C and the manual.
type key struct {
	name         string
	field        any           // points into a Config; its type selects the syntax of the value
	defaultValue string        // the default, in file syntax
	kind         kind          // the syntax of a string field
	unit         time.Duration // for durations, the unit of a bare number
	min          int64         // min and max bound the value, in multiples of unit for durations
	max          int64
	port         int    // default port of an endpoint
	scope        string // "both" if clients read the key too; empty means "server"
	shared       bool   // see Config.Shared
	tdengine     bool   // a duration that TDengine defines as a bare number, so it needs no unit
	doc          string
}

// Upper limits for durations, in the unit of their keys.
const (
	maxOffline = 8_640_000  // seconds
	oneDay     = 86_400_000 // milliseconds
)

// keysOf returns the table of all keys, bound to the fields of c.
func keysOf(c *Config) []key {
	return []key{
		{name: "firstEp", field: &c.FirstEp, kind: kindEndPoint, port: DefaultPort, scope: "both",
			doc: "host to contact on the first start; this host's own endpoint if there is no other host yet"},
		{name: "secondEp", field: &c.SecondEp, kind: kindEndPoint, port: DefaultPort, scope: "both",
			doc: "host to contact when firstEp is unreachable"},
		{name: "fqdn", field: &c.FQDN, kind: kindHost,
			doc: "name or address at which other hosts reach this host; the machine's host name if empty"},
		{name: "bind", field: &c.Bind, kind: kindHost,
			doc: "address to listen on; all if empty"},
		{name: "serverPort", field: &c.ServerPort, defaultValue: strconv.Itoa(DefaultPort), min: 1, max: 65535, scope: "both",
			doc: "port for connections from other hosts"},
		{name: "gossipPort", field: &c.GossipPort, defaultValue: "0", max: 65535,
			doc: "port for gossip, TCP and UDP; 0 means serverPort + 1"},
		{name: "remoteAdmission", field: &c.RemoteAdmission, defaultValue: "0", max: 1,
			doc: "1: statements that admit a host also work over the network, so a stolen password can obtain the cluster's secret"},
		{name: "httpPort", field: &c.HTTPPort, defaultValue: strconv.Itoa(DefaultHTTPPort), min: 1, max: 65535,
			doc: "port for clients"},
		{name: "serviceAddress", field: &c.ServiceAddress, kind: kindPrefix,
			doc: "virtual IPv4 address for clients, such as 10.0.0.50/24, which one serving host has at a time; " +
				"run systemctl daemon-reload after setting it"},
		{name: "serviceAddressLease", field: &c.ServiceAddressLease, defaultValue: "2500", unit: time.Millisecond, min: 2500, max: 60_000,
			doc: "how long other hosts wait before they take serviceAddress from a failed host; " +
				"raise it if a round trip to the arbitrator can exceed 300 ms"},
		{name: "tlsCAKey", field: &c.TLSCAKey, kind: kindPath,
			doc: "file with the cluster's CA (see tnode init --tls); " +
				"it enables TLS on httpPort, with a certificate that the host issues and renews"},
		{name: "tlsNames", field: &c.TLSNames, kind: kindHosts,
			doc: "names or addresses at which clients reach the hosts, besides fqdn and serviceAddress; the certificates must cover them"},
		{name: "tlsCert", field: &c.TLSCert, kind: kindPath,
			doc: "your own certificate file, which enables TLS on httpPort instead of tlsCAKey; reloaded when it changes"},
		{name: "tlsKey", field: &c.TLSKey, kind: kindPath,
			doc: "private key file for tlsCert"},
		{name: "tlsClientCA", field: &c.TLSClientCA, kind: kindPath,
			doc: "CA certificates file; clients must present a certificate signed by one of these CAs; none is required if empty"},
		{name: PlainClients, field: &c.PlainClients, kind: kindSubnets,
			doc: "clients that may also use plain HTTP and ws:// although httpPort has TLS; it has no effect with tlsClientCA"},
		{name: "defaultPassword", field: &c.DefaultPassword, defaultValue: "0", max: 1,
			doc: "1: in a cluster that this host bootstraps, root has TDengine's public password, " +
				"instead of none until tnode password sets one; no effect on an existing cluster"},
		{name: "arbitrator", field: &c.Arbitrator, kind: kindArbitrators, port: DefaultArbitratorPort, shared: true,
			doc: "endpoint of the arbitrator, which votes in groups with an even number of replicas; a second endpoint names a spare"},
		{name: "enrolKey", field: &c.EnrolKey, kind: kindPath,
			doc: "file with the arbitrator's enrolment key (see tarbitrator key); tnode settings arbitratorKey overrides it"},
		{name: "dataDir", field: &c.DataDir, defaultValue: DefaultDataDir, kind: kindPath,
			doc: "data directory; it identifies the host"},
		{name: "logDir", field: &c.LogDir, defaultValue: DefaultLogDir, kind: kindPath, scope: "both",
			doc: "directory for log files"},
		{name: "replica", field: &c.Replica, defaultValue: "0", max: 4,
			doc: "number of replicas for a database created on this host without REPLICA; " +
				"0 means one for each data host, but at most 2 with an arbitrator, and 3 without one"},
		{name: "keep", field: &c.KeepDays, defaultValue: "3650", min: 1, max: 365_000,
			doc: "retention in days for a database created without KEEP"},
		{name: "numOfMnodes", field: &c.NumOfMnodes, defaultValue: "3", min: 1, max: 3,
			doc: "maximum number of metadata replicas; limited by the number of hosts, and rounded up to an even number with two sites"},
		{name: "offlineThreshold", field: &c.OfflineThreshold, defaultValue: "864000", unit: time.Second, min: 5, max: maxOffline,
			tdengine: true,
			doc:      "a host that is offline for longer is dropped and its replicas are rebuilt on other hosts"},
		{name: "clusterName", field: &c.ClusterName, kind: kindClusterName,
			doc: "name of a new cluster; read only by the host that bootstraps it; ALTER CLUSTER NAME names an existing cluster"},
		{name: "labels", field: &c.Labels, kind: kindLabels,
			doc: "site (dc) and rack of this host; adopted when the host joins and whenever the value changes; " +
				"ALTER DNODE LABELS overrides it until then"},
		{name: "balance", field: &c.Balance, defaultValue: "1", max: 1,
			doc: "1: with three or more data hosts, replicas and masters are balanced automatically"},
		{name: "balanceInterval", field: &c.BalanceInterval, defaultValue: "300", unit: time.Second, min: 1, max: 30_000,
			tdengine: true,
			doc: "base interval for balancing: it starts after 2 intervals of imbalance, " +
				"averages writes over 6, and leaves a moved replica in place for 12"},
		{name: "waitReplicaTimeout", field: &c.WaitReplicaTimeout, defaultValue: "0", unit: time.Millisecond, max: 60_000,
			doc: "how long a replica may be unresponsive before the arbitrator is engaged, from 50 ms to below 9/10 of electionTimeout; " +
				"0 means 250 ms, or half of electionTimeout if that is less"},
		{name: "electionTimeout", field: &c.ElectionTimeout, defaultValue: "500",
			unit: time.Millisecond, min: 100, max: 60_000, shared: true,
			doc: "how long a master may be unresponsive, or lack a majority, before it is replaced; " +
				"half of it applies if its whole host is silent"},
		{name: "walKeepForReplica", field: &c.WALKeepForReplica, defaultValue: "64MiB", min: 64 << 10, max: 1 << 40,
			doc: "most WAL retained per vgroup for an offline replica, which otherwise receives a snapshot of what it missed; " +
				"all vgroups together retain at most two WAL files for it, so a value above the default has no effect"},
		{name: "snapshotRate", field: &c.SnapshotRate, defaultValue: "1GiB", min: 256 << 10, max: 1 << 40,
			doc: "most bytes per second that this host sends as snapshots; " +
				"it sends less while that delays writes; moves, splits, backups and resyncs share this limit"},
		{name: "dropGrace", field: &c.DropGrace, defaultValue: "1d", unit: time.Hour, max: 24 * 365,
			doc: "how long DROP, DELETE and a shorter KEEP can be undone, unless disk space is low; 0 disables undo"},
		{name: "maxFutureTime", field: &c.MaxFutureTime, defaultValue: "2d", unit: time.Hour, max: 24 * 365 * 100,
			doc: "how far ahead of the server's clock the timestamp of an inserted row may be; 0 means no limit"},
		{name: "conflictFile", field: &c.ConflictFile, kind: kindPath,
			doc: "file that records, as INSERT statements, rows from a pipe that lose a conflict to a newer write here; " +
				"if empty, they are only counted"},
		{name: "scrubInterval", field: &c.ScrubInterval, defaultValue: "1d", unit: time.Hour, max: 24 * 365,
			doc: "the pause between scrubs, which verify all files at 4 MiB/s, and between comparisons of the replicas; 0 means never"},
		{name: "maxRetryWaitTime", field: &c.MaxRetryWaitTime, defaultValue: "20000", unit: time.Millisecond, max: oneDay, scope: "both",
			tdengine: true,
			doc:      "how long a statement waits for a master before it fails"},
		{name: "queryTimeout", field: &c.QueryTimeout, defaultValue: "900", unit: time.Second, max: 7 * 24 * 3600,
			doc: "how long a query may run, not counting the time that its client takes to read the result; 0 means no limit"},
		{name: "alertCommand", field: &c.AlertCommand, kind: kindPath,
			doc: "program that sends alert notifications; " +
				"it runs when an alarm is raised and when it is cleared, without a shell or arguments"},
		{name: "backupMaxAge", field: &c.BackupMaxAge, defaultValue: "7d", unit: time.Hour, max: 24 * 365,
			doc: "raise BACKUP_OVERDUE if a database has had no complete backup for this long; 0 means never"},
		{name: "replaceStaleAfter", field: &c.ReplaceStaleAfter, defaultValue: "15m", unit: time.Second, max: 3600 * 24 * 365,
			doc: "how long a host with a stale data directory waits before it replaces that by a copy from the master; 0 means never"},
		{name: "statementMemory", field: &c.StatementMemory, defaultValue: "0MiB", max: 1 << 50,
			doc: "memory limit for all queries on a host, at least 64 MiB; INSERTs and parsing get an additional 50%; " +
				"0 means a quarter of the memory available to the process"},
		{name: "catalogMemory", field: &c.CatalogMemory, defaultValue: "0MiB", max: 1 << 50,
			doc: "memory limit for the tables, columns and tags of a host; at the limit, new ones are rejected; " +
				"0 means an eighth of the memory available to the process"},
		{name: "supportVnodes", field: &c.SupportVnodes, defaultValue: "0", max: 65536,
			doc: "maximum vgroup replicas on a host; at the limit, new databases are rejected; " +
				"0 means one per 8 MiB of memory available to the process, from 64 to 4096"},
		{name: "httpCodeServerError", field: &c.HTTPCodeServerError, defaultValue: "0", max: 1,
			doc: "1: SQL errors return a specific HTTP status code instead of 200"},
		{name: "timezone", field: &c.Timezone, kind: kindZone, scope: "both", shared: true,
			doc: "time zone for timestamps that specify none, such as Europe/Berlin; " +
				"if empty, a new cluster keeps the zone of its first machine"},
		{name: "debugFlag", field: &c.DebugFlag, defaultValue: "131", max: 255, scope: "both",
			doc: "log level: 131 for normal operation, 135 or 143 for debugging"},
	}
}

// removedKeys gives the replacement of each key that an earlier release had. Such a line only causes
// a warning. A key that cannot be ignored safely belongs in restricted instead.
var removedKeys = map[string]string{
	"failoverTimeout":   "it is half of electionTimeout",
	"firstBackupWithin": "use backupMaxAge, which also covers the first backup",
	"gossipKey":         "gossip is encrypted with a key that is derived from the cluster's secret",
	"joinKey":           "admit hosts with tnode invite and tnode join",
	"restfulRowLimit":   "results are streamed; use LIMIT in the query",
	"slowLogThreshold":  "queries are logged from 10 s",
	"statusInterval":    "hosts report every second",
}

// Removed returns a message with the replacement if name, in any case, is a key of an earlier release.
func Removed(name string) (message string, removed bool) {
	for key, replacement := range removedKeys {
		if strings.EqualFold(key, name) {
			return key + " was removed: " + replacement, true
		}
	}
	return "", false
}

// unsupportedKeys lists this project's keys for features that this version does not support.
var unsupportedKeys = words(`smlAutoCreateDB`)

// restricted lists the keys of TDengine that change what is stored, by their
// lower-case name. Ignoring them would store other data than the file asks for,
// so only the values that match this server's behaviour are accepted.
var restricted = map[string]struct {
	values []string // in lower case
	reason string
}{
	"update":            {[]string{"1", "2"}, "a row with an existing timestamp always replaces the columns that it names"},
	"charset":           {[]string{"utf-8", "utf8"}, "text is always UTF-8"},
	"enablemicrosecond": {[]string{"0"}, "use PRECISION 'us' in CREATE DATABASE"},
	"encryptalgorithm":  {nil, "files are not encrypted; use an encrypted file system"},
	"encryptscope":      {nil, "files are not encrypted; use an encrypted file system"},
}

// ignoredKeys lists the keys of TDengine 2.x and 3.x that have no effect here. They are accepted so that
// an existing file works unchanged.
var ignoredKeys = words(`
	role mnodeEqualVnodeNum quorum walLevel fsync days comp cache
	blocks minRows maxRows maxVgroupsPerDb maxTablesPerVnode minTablesPerVnode tableIncStepPerVnode vnodeBak
	locale charset http maxSQLLength minimalDataDirGB minimalLogDirGB minimalTmpDirGB minimalTempDirGB monitor
	shellActivityTimer rpcTimer rpcMaxTime rpcForceTcp rpcRetryLimit rpcRetryInterval
	arbHeartBeatIntervalSec arbCheckSyncIntervalSec arbSetAssignedTimeoutSec arbHeartBeatMissTimeoutSec
	cacheLast cacheLastRow update partitions minIntervalTime maxNumOfDistinctRes maxNumOfOrderedRes
	maxStreamCompDelay maxFirstStreamCompDelay retryStreamCompDelay streamCompDelayRatio streamMax
	maxConnections maxShellConns maxMeterConnections maxMgmtConnections maxUsers maxDbs maxTables maxAccts
	maxVnodeConnections maxVgroups minSlidingTime minRowsPerFileBlock numOfThreadsPerCore numOfCommitThreads
	numOfRpcThreads numOfTaskQueueThreads numOfMnodeReadThreads numOfVnodeQueryThreads
	numOfVnodeFetchThreads numOfVnodeRsmaThreads numOfQnodeQueryThreads numOfSnodeSharedThreads
	numOfSnodeUniqueThreads numOfRpcSessions numOfLogLines logKeepDays asyncLog compressMsgSize compressColData
	ratioOfQueryCores queryBufferSize retrieveBlockingModel keepColumnName maxBinaryDisplayWidth
	tempDir tmpDir scriptDir configDir cfgVersion telemetryReporting telemetryInterval telemetryServer
	telemetryPort crashReporting enableCoreFile httpMaxThreads httpEnableRecordSql httpEnableCompress
	httpDebugFlag httpDbNameMandatory enableStream enableMicrosecond enableRecordSql tsdbMetaCompactRatio
	tsdbDebugFlag slaveQuery offlineInterval mnodePeerPort maxTmrCtrl mqttBrokerAddress defaultUser defaultPass
	monitorInterval monitorFqdn monitorPort monitorMaxLogs monitorComp monitorForceV2 audit auditFqdn auditPort
	queryPolicy querySmaOptimize queryPlannerTrace queryNodeChunkSize queryUseNodeAllocator queryRspPolicy
	queryMaxConcurrentTables queryNoFetchTimeoutSec countAlwaysReturnValue tagFilterCache
	slowLogScope smlChildTableName smlTagName smlTsDefaultName smlDot2Underline smlBatchSize
	maxInsertBatchRows maxShellConns maxMemUsedByInsert useAdapter keepAliveIdle shareConnLimit
	readTimeout timeToGetAvailableConn walFsyncDataSizeLimit walForceRepair udf udfdResFuncs udfdLdLibPath
	ttlUnit ttlPushInterval ttlChangeOnWrite ttlBatchDropNum ttlFlushThreshold mqRebalanceInterval
	tmqMaxTopicNum uptimeInterval timeseriesThreshold filterScalarMode metaCacheMaxSize randErrorChance
	syncHeartbeatInterval syncHeartbeatTimeout syncElectInterval syncSnapReplMaxWaitN syncLogBufferMemoryAllowed
	vndCommitMaxInterval mndSdbWriteDelta mndLogRetention cacheLazyLoadThreshold
	transPullupInterval compactPullupInterval trimVDbIntervalSec s3Accesskey s3Endpoint s3BucketName
	disableStream streamBufferSize streamSinkDataRate checkpointInterval concurrentCheckpoint
	maxStreamBackendCache avx avx512Enable simdEnable SSE42 AVX512 enableWhiteList experimental
	assert supportDataDirNum diskIDCheckEnabled masterKeyAlgo bypassFlag
	dDebugFlag mDebugFlag sDebugFlag vDebugFlag rpcDebugFlag tmrDebugFlag cDebugFlag jniDebugFlag odbcDebugFlag
	uDebugFlag qDebugFlag wDebugFlag sdbDebugFlag cqDebugFlag tqDebugFlag fsDebugFlag udfDebugFlag smaDebugFlag
	idxDebugFlag tdbDebugFlag metaDebugFlag stDebugFlag sndDebugFlag monDebugFlag mnodeDebugFlag
	httpDebugFlag mqttDebugFlag monitorDebugFlag arbDebugFlag simDebugFlag balanceDebugFlag syncDebugFlag
	queryRsmaTolerance smlDataFormat ratioOfVnodeStreamThreads numOfQnodeFetchThreads rpcQueueMemoryAllowed
	dnodeNopLoop keepTimeOffset tcpConnTimeout syncCheckInterval monitorReplica smlTagNullName maxWildCardsLength
	maxRegexStringLen httpKeepAlive stream defaultJSONStrType walFlushSize flowctrl adjustMaster topicBinaryLen
	telegrafUseFieldNum deadLockKillQuery clientMerge shortcutFlag probeSeconds probeKillSeconds probeInterval
	lossyColumns fPrecision dPrecision maxRange range ratioOfQueryThreads tsRatioOfQueryCores tableMetaKeepTimer
	tscEnableRecordSql
`)

// words maps the lower-case form of each word to its spelling.
func words(s string) map[string]string {
	m := map[string]string{}
	for _, w := range strings.Fields(s) {
		m[strings.ToLower(w)] = w
	}
	return m
}

// findKey returns the key with a lower-case name, bound to c, or nil.
func findKey(c *Config, folded string) *key {
	for _, k := range keysOf(c) {
		if strings.ToLower(k.name) == folded {
			return &k
		}
	}
	return nil
}

// limits describes the valid values of k, for error messages and documentation.
func (k *key) limits() string {
	switch k.field.(type) {
	case *int, *uint16:
		return fmt.Sprintf("%d to %d", k.min, k.max)
	case *bool:
		return "0 or 1"
	case *time.Duration:
		return formatDuration(time.Duration(k.min)*k.unit) + " to " + formatDuration(time.Duration(k.max)*k.unit)
	case *uint64:
		return formatBytes(uint64(k.min)) + " to " + formatBytes(uint64(k.max))
	}

	switch k.kind {
	case kindEndPoint:
		return fmt.Sprintf("host[:port], default port %d", k.port)
	case kindPrefix:
		return "IPv4 address/prefix length"
	case kindArbitrators:
		return fmt.Sprintf("host[:port][,host[:port]], default port %d", k.port)
	case kindHost:
		return "name or address"
	case kindHosts:
		return "names or addresses, separated by commas"
	case kindSubnets:
		return "IP addresses or subnets, separated by commas"
	case kindZone:
		return "IANA name, or an offset with the POSIX sign: UTC-8 is 8 hours east of Greenwich"
	case kindClusterName:
		return fmt.Sprintf("up to %d bytes", id.MaxClusterNameBytes)
	case kindLabels:
		return "dc=name,rack=name"
	}
	return "absolute path"
}

// File returns a template configuration file. It lists every key, commented out, with its
// description, range and default.
func File() string {
	var b strings.Builder
	b.WriteString("# Configuration of tnode. Each line has a key and its value. Commented-out keys show\n" +
		"# their defaults. \"tnode start -C\" prints the effective configuration.\n")
	def := Default()
	for _, k := range keysOf(&def) {
		doc := k.description()
		fmt.Fprintf(&b, "\n# %s\n# (%s)\n# %s\n", doc, k.limits(), strings.TrimRight(fmt.Sprintf("%-20s %s", k.name, quote(k.get())), " "))
	}
	return b.String()
}
