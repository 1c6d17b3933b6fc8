package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/membership"
	"github.com/tarbitrator/tarbitrator/internal/probe"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/version"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/api/rest"
	"github.com/tarbitrator/tarbitrator/node/clock"
	"github.com/tarbitrator/tarbitrator/node/disk"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/recovery"
	"github.com/tarbitrator/tarbitrator/node/split"
)

// This file is the life cycle of a data host. runNode calls open (ports, data directory and WAL),
// build, start, serve and shutDown, in that order. Components stop in the reverse of the order in
// start.
//
// The goroutine of Run sets the plain fields of Node before the first component starts. They do not
// change afterwards, so Node has no lock. Each component synchronizes its own state.

// Config configures a host. Ready must not be nil.
type Config struct {
	conf.Config
	Secrets    keyfile.Secrets // loaded from the key files that the configuration names
	NewCluster bool            // bootstrap a cluster even if the arbitrator does not answer (--new-cluster)
	// TrustDirectory starts the host even though the arbitrator has marked its data directory
	// as stale (--trust-directory).
	TrustDirectory bool
	// Ready is called once, when the host starts to serve or is waiting to join a cluster.
	Ready func()
	// Heartbeat, if not nil, is the watchdog heartbeat. It is called every heartbeatInterval with a status
	// line, unless the consensus loop is stuck.
	Heartbeat func(activity string)
	// Flush is called before a panic in a component ends the process. It waits briefly for
	// queued log messages to be written.
	Flush func()
}

// A Node is one data host. Run creates and starts it.
type Node struct {
	config    Config
	log       *slog.Logger
	startTime time.Time

	// The data directory.
	record   *record.Record   // this host's identity and list of replicas
	lineages *record.Lineages // detects peers with stale data directories
	wal      *wal.Log
	writer   *wal.Writer // appends to wal for all groups
	disk     *disk.Monitor

	// The services and their limits.
	limits       plan.Quota    // the most replicas and catalog memory that this host accepts
	catalogQuota *catalogQuota // enforces the limit on catalog memory
	clock        *clock.Clock  // the median of the cluster's clocks
	clockGuard   *clock.Guard  // clock, without unconfirmed jumps ahead
	lagTracker   *lagTracker   // warns at shutdown if other hosts lack committed entries
	scrubber     *disk.Scrubber
	alarms       *alarmMonitor
	notifier     *notifier
	net          *peer.Net // connections to other hosts and the arbitrator
	addressBook  *addressBook
	groups       *consensus.Host // runs Raft for all local replicas
	host         *host.Host      // joins the cluster, and creates and removes those replicas
	engine       *query.Engine   // executes SQL
	splitter     *split.Splitter
	streams      *pipes.Streams // replication to other clusters
	server       *api.Server
	components   *components // starts and stops the goroutines of the above

	retainedWALs  atomic.Pointer[map[id.Group]retainedWAL] // written by watchRetainedWAL
	lateDrops     atomic.Pointer[[]alarm.Finding]          // written by watchLateDrops
	fullDiskPeers atomic.Pointer[map[id.Group]id.Host]     // written by watchPeerDisks

	rejections  chan staleRejection     // capacity 1; a peer has rejected the data directory as stale
	acceptedBy  atomic.Pointer[id.UUID] // the arbitrator that last accepted a connection with this process
	ignoredOnce sync.Once               // logs once that a later rejection by that arbitrator is ignored

	pause loop.Waker // tnode recover on another host needs this one to stop

	peers, http  net.Listener      // serverPort and httpPort
	socket       *api.Socket       // nil if it could not be created
	certificates *api.Certificates // nil if client connections do not use TLS
	gossip       *gossip
}

// Run runs a host until ctx ends, then transfers leadership of its groups and stops. It
// returns an error early if the host cannot start or a component fails.
func Run(ctx context.Context, config Config, log *slog.Logger) error {
	config.Ready = sync.OnceFunc(config.Ready)
	for {
		if err := runNode(ctx, config, log); !errors.Is(err, recovery.ErrMustPause) {
			return err
		}
		if err := awaitRecovery(ctx, config, log); err != nil || ctx.Err() != nil {
			return err
		}
		config.TrustDirectory = false // it applies to one start
	}
}

// runNode runs one Node. If it returns recovery.ErrMustPause, the data directory is closed.
func runNode(ctx context.Context, config Config, log *slog.Logger) error {
	n := &Node{config: config, log: log, startTime: time.Now(), components: newComponents(log, config.Flush), rejections: make(chan staleRejection, 1), pause: loop.NewWaker()}
	if err := n.open(); err != nil {
		if !errors.Is(err, recovery.ErrMustPause) {
			log.Error("startup failed", "err", err)
		}
		n.close()
		return err
	}
	n.build()
	log.Info("starting", "version", version.Build(), "end_point", config.EndPoint(), "http", n.http.Addr(),
		"data_dir", config.DataDir, "directory", n.record.Identity().UUID, "arbitrator", config.Arbitrator)
	err := n.start()
	if err == nil {
		err = n.serve(ctx)
	}
	pausing := errors.Is(err, recovery.ErrMustPause)
	if err != nil && !pausing {
		log.Error("stopping after an error", "err", err)
	}
	if !runWithTimeout(shutdownTimeout, func() { n.shutDown(ctx) }) {
		log.Error("shutdown timed out; exiting with components still running; no acknowledged write is lost", "waited", shutdownTimeout)
		if pausing {
			return errors.New("pause for tnode recover: shutdown timed out; start tnode again")
		}
	}
	return err
}

// open acquires the exclusive resources: ports, data directory and WAL. A conflict with another
// process is therefore reported before any component starts.
func (n *Node) open() error {
	c := n.config
	var err error
	if n.peers, err = net.Listen("tcp", c.Listen(c.ServerPort)); err != nil {
		return fmt.Errorf("listen for other hosts on %s (serverPort): %w", c.Listen(c.ServerPort), conf.ListenError(err, "serverPort", "bind"))
	}
	if n.http, err = net.Listen("tcp", c.Listen(c.HTTPPort)); err != nil {
		return fmt.Errorf("listen for clients on %s (httpPort): %w", c.Listen(c.HTTPPort), conf.ListenError(err, "httpPort", "bind"))
	}
	if c.TLSCert != "" {
		if n.certificates, err = api.OpenCertificates(c.TLSCert, c.TLSKey, c.TLSClientCA, n.log); err != nil {
			return err
		}
	}
	ports, err := membership.Listen(c.Listen(c.GossipPort))
	if err != nil {
		return conf.ListenError(err, "gossipPort", "bind") // the error names the port and its configuration key
	}
	n.gossip = newGossip(c.Config, ports, n.log)
	if n.record, err = record.Open(c.DataDir); err != nil {
		return err
	}
	if plan, pending := n.record.PendingRecovery(); pending && len(plan.Survivors) > 1 && !plan.PlannedHere() {
		return recovery.ErrMustPause
	}
	if err := n.record.CheckRecovered(); err != nil {
		return err
	}
	if n.socket, err = api.ListenSocket(c.DataDir); err != nil {
		n.log.Warn("cannot listen on the local socket; tools on this machine need a password", "err", err)
	}
	fs, err := wal.DirFS(filepath.Join(c.DataDir, "wal"))
	if err != nil {
		return err
	}
	options := wal.OptionsFor(c.DataDir)
	n.disk = disk.NewMonitor(c.DataDir, uint64(options.SegmentBytes), n.spaceChanged, n.log)
	n.disk.Stores().LogBytes = c.WALKeepForReplica
	if n.wal, err = wal.Open(fs, options); err != nil {
		return fmt.Errorf("%s: %w", filepath.Join(c.DataDir, "wal"), err)
	}
	n.lineages = record.OpenLineages(c.DataDir, n.log)
	return n.record.Begin(n.wal.StartSequence())
}

// close releases the resources that open acquired. All components must have stopped.
func (n *Node) close() {
	if n.peers != nil {
		n.peers.Close()
	}
	if n.http != nil {
		n.http.Close()
	}
	if n.socket != nil {
		n.socket.Close()
		if err := n.socket.Remove(); err != nil {
			n.log.Info("removing the local socket failed; it remains in the data directory until the next start", "err", err)
		}
	}
	if n.gossip != nil {
		n.gossip.ports.Close()
	}
	if n.wal != nil {
		if err := n.wal.Close(); err != nil {
			n.log.Error("closing the WAL failed", "err", err)
		}
	}
	if n.record != nil {
		_ = n.record.Close() // it only unlocks
	}
}

// build creates and connects the components, but does not start them.
func (n *Node) build() {
	c, log := n.config, n.log
	identity := n.record.Identity()
	n.writer = wal.NewWriter(n.wal, wal.WriterConfig{
		Done: func(seq uint64) { n.groups.Durable(seq) },
		Full: n.disk.SetWALFull,
		Log:  log,
	})
	n.buildQuota()
	n.addressBook = openAddressBook(c.DataDir, log)
	n.net = peer.NewNet(peer.Config{
		Key: identity.Key, Addr: c.EndPoint(), AdmissionKey: n.config.Secrets.Join,
		Lineage: n.record.Lineage(), Verify: n.verify, OnRejectedAsStale: n.onRejected, OnSequence: n.lineages.ObserveSequence,
		OnFrame: n.receive, OnLink: n.onLinkChange, Dial: n.addressBook.dial,
	}, identity.Peer(), log)
	n.clock = clock.New(time.Now, n.hostClocks, n.arbitratorClock, log)
	n.clockGuard = clock.NewGuard(n.clock, c.DataDir, log)
	n.net.HandleAll(peer.CallClock, peer.AnswerClock)
	n.alarms = &alarmMonitor{check: n.findings, electionTime: 2*c.ElectionTimeout + alarmInterval, log: log}
	n.notifier = &notifier{command: alertCommand(c.AlertCommand), log: log, alarms: n.alarms.Alarms, duty: n.alertDuty}
	n.notifier.ledger.MaxElectionTime, n.notifier.leaderlessLedger.MaxElectionTime = n.alarms.electionTime, n.alarms.electionTime
	n.groups = consensus.New(groupConfig(c.Config), identity.UUID, consensus.Log{LogReader: n.wal, Appender: n.writer}, n.net, log)
	for method, h := range n.groups.Methods() {
		n.net.Handle(method, h)
	}
	n.lagTracker = &lagTracker{groups: n.groups.Statuses}
	n.scrubber = &disk.Scrubber{Interval: c.ScrubInterval, Replicas: n.localVnodes, Log: log}
}

// groupConfig derives the consensus configuration from the user's settings.
func groupConfig(c conf.Config) consensus.Config {
	g := consensus.DefaultConfig().WithTimeouts(c.ElectionTimeout, c.WaitReplicaTimeout)
	g.KeepForReplicaBytes = c.WALKeepForReplica
	return g
}

// start starts the components in dependency order. If the configuration is invalid, it starts
// none and returns an error.
func (n *Node) start() error {
	if err := n.buildHost(); err != nil {
		return fmt.Errorf("configuration: %w", err)
	}
	if err := n.buildServices(); err != nil {
		return fmt.Errorf("configuration: %w", err)
	}
	if n.config.TrustDirectory {
		if err := n.record.Trust(); err != nil {
			return fmt.Errorf("configuration: --trust-directory: %w", err)
		}
	}
	if why := n.record.StaleReason(); why != "" {
		n.startStale(staleRejection{why, n.record.DetectedBy()})
		return nil
	}
	n.disk.Refresh() // measure before the first row is accepted
	n.components.start("WAL", n.writer.Run)
	n.components.start("address book", n.addressBook.run)
	n.components.start("network", n.runNet)
	n.components.start("lineages", func(ctx context.Context) error {
		return n.lineages.Run(ctx, n.wal.LastDataSequence, n.net.AnnounceSequence)
	})
	n.components.start("clock", n.clock.Run)
	n.components.start("clock guard", n.clockGuard.Run)
	n.components.start("groups", n.groups.Run)
	n.components.start("disk space", n.disk.Run)
	n.components.start("host", n.host.Run)
	n.components.start("peer disk space", n.watchPeerDisks)
	n.components.start("quotas", n.watchQuotas)
	n.components.start("orphans", n.deleteOrphans)
	n.components.start("keep", n.expireRows)
	n.components.start("last holder", n.lagTracker.run)
	n.components.start("scrub", n.scrubber.Run)
	n.components.start("splitter", n.splitter.Run)
	n.components.start("WAL retention", n.watchRetainedWAL)
	n.components.start("pipes", n.streams.Run)
	n.components.start("purger", (&disk.Purger{Now: n.clockGuard.Now, Trash: n.trash, SpaceLevel: n.disk.Level, Purge: n.engine.Purge, Log: n.log, DropGrace: n.config.DropGrace}).Run)
	n.components.start("late drops", n.watchLateDrops)
	n.components.start("leader transfer", n.transferDamaged)
	n.components.start("gossip", n.runGossip)
	n.components.start("alarms", n.alarms.run)
	n.components.start("notifier", n.notifier.run)
	n.components.start("http", n.runHTTP)
	return nil
}

func (n *Node) runNet(ctx context.Context) error { return n.net.Run(ctx, n.peers) }

func (n *Node) runHTTP(ctx context.Context) error {
	if n.socket == nil {
		return n.server.Run(ctx, n.http)
	}
	return n.server.Run(ctx, n.http, n.socket)
}

// buildHost creates n.host, and registers the calls of gossip, tnode recover and tnode doctor.
func (n *Node) buildHost() (err error) {
	c := n.config
	shared := map[string]string{}
	for _, v := range c.Shared() {
		shared[v.Name] = v.Value
	}
	labels, err := meta.ParseLabels(c.Labels)
	if err != nil {
		return err
	}
	n.host, err = host.New(host.Config{
		DataDir: c.DataDir, EndPoint: c.EndPoint(), URL: n.url(), FirstEP: c.FirstEp, SecondEP: c.SecondEp, Arbitrator: c.Arbitrator,
		NumOfMnodes: c.NumOfMnodes, Interval: c.StatusInterval, OfflineThreshold: c.OfflineThreshold, NewCluster: c.NewCluster,
		JoinKey: n.config.Secrets.Join, EnrolKey: n.config.Secrets.Enrol, Version: version.Build(),
		Cores: runtime.NumCPU(), Settings: shared, Stale: n.lineages.Stale, Hints: n.gossip, Now: n.clockGuard.Now,
		FillReport: n.fillReport, Notified: n.notifier.Notified, Labels: labels,
		Balance: plan.BalanceConfig{On: c.Balance, Interval: c.BalanceInterval},
	}, n.record, n.net, n.groups, n.openShard, n.log)
	n.net.Handle(callGossip, n.gossip.serveInfo)
	n.net.Handle(recovery.Method, n.serveRecover)
	cluster := func() id.Cluster { return n.record.Identity().Cluster }
	n.net.HandleAll(probe.Method, probe.Host{Config: c.Config, Cluster: cluster, Now: time.Now}.Answer)
	return err
}

// fillReport implements host.Config.FillReport.
func (n *Node) fillReport(r *plan.Report) {
	usage := n.disk.Usage()
	r.DiskBytes, r.FreeBytes, r.DiskPressure = usage.DiskBytes, usage.FreeBytes, n.disk.Pressure()
	r.Quota, r.Scrub, r.Findings = n.quotaReport(), n.scrubProgress(), n.localFindings()
}

// buildServices creates the SQL engine, the pipes, the splitter and the HTTP server, and registers their
// endpoints and their calls between hosts. n.host must exist.
func (n *Node) buildServices() (err error) {
	c := n.config
	memory := statementMemory(c.StatementMemory)
	n.streams = pipes.New(pipeHost{queryCluster{Host: n.host}, n}, c.EndPoint(), n.log)
	n.engine = query.New(query.Config{
		Pipes:      n.streams,
		TrustClock: n.clockGuard.Trust,
		// Excess comes first, so that a confirmation between the two calls cannot shorten a grace period.
		GraceClock: func() (time.Duration, time.Time) { return n.clockGuard.Excess(), n.clockGuard.Trusted() },
		Memory:     memory,
		DropGrace:  c.DropGrace,
		Throttle:   n.groups.Throttle,
		Reserve:    n.reserveCatalog,
		MaxWait:    c.MaxRetryWaitTime, Zone: c.Zone, Boot: n.host.Boot(),
		Variables: c.Variables(), Shared: c.Shared(),
		DatabaseDefaults: []sql.Setting{
			{Option: "replica", Ints: []int64{int64(c.Replica)}},
			{Option: "keep", Ints: []int64{int64(c.KeepDays) * 24 * 60}},
		},
	}, queryCluster{n.host, n.alarms}, n.log)
	for method, h := range n.engine.Handlers() {
		n.host.Handle(method, h)
	}
	n.splitter = split.New(queryCluster{Host: n.host}, n.groups.Throttle, n.log)
	n.host.Handle(split.Method, n.splitter.Adopt)
	n.host.Handle(methodRepair, n.serveRepair)
	httpConfig := api.DefaultConfig()
	httpConfig.Certificates = n.certificates
	httpConfig.MaxQueuedBytes = min(httpConfig.MaxQueuedBytes, memory/2)
	httpConfig.MaxConnections = clientConnLimit(min(httpConfig.MaxConnections, int(usableMemory("/")/2/connectionBytes)), n.log)
	if n.server, err = api.New(httpConfig, n.log); err != nil {
		return err
	}
	auth := api.NewAuthenticator(users{n.host}, func() []byte {
		secret, _ := n.host.Secrets()
		return secret[:]
	}, n.log)
	statements := newTimedRunner(n.engine)
	metrics := api.Metrics(n.log, statements.seconds, api.Collectors{
		n.collectHost, n.alarms.collect, statements.collect,
		n.collectDisk, n.collectQuota, n.collectRisk, n.collectScrub,
		n.collectBackups, n.collectPipes, n.collectPipeTotals, auth.Collect,
	})
	rest.New(rest.Config{RowLimit: int(c.RestfulRowLimit), StrictStatus: c.HTTPCodeServerError}, n.server, auth, statements)
	api.RegisterStatus(n.server, auth, n.engine.Access(), metrics, vnodes{n}, statusSource{n}, func() uint32 { return uint32(n.host.Dnode()) })
	api.RegisterSafetyCheck(n.server, auth, n.engine.Access(), statusSource{n})
	api.RegisterSiteLinks(n.server, auth, n.engine.Access(), n.host.MeasureSiteLinks)
	api.RegisterBackups(n.server, auth, backupService{n.engine.Backups(), n.host.Overview}, n.disk.BackupDisk)
	n.servePipes(auth)
	api.RegisterChecksums(n.server, auth, n.engine.Backups())
	n.server.SetReady(func(ctx context.Context) error { return n.host.AwaitReady(ctx, c.MaxRetryWaitTime) })
	return nil
}

// serve blocks until ctx ends or a component fails.
func (n *Node) serve(ctx context.Context) error {
	started := n.host.Started()
	heartbeat := time.NewTicker(heartbeatInterval)
	defer heartbeat.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-heartbeat.C:
			if n.host.Readiness().State <= host.Unadmitted { // joining may take indefinitely
				n.config.Ready()
			}
			n.heartbeat()
		case err := <-n.components.failed:
			return err
		case <-n.pause:
			return recovery.ErrMustPause
		case why := <-n.rejections:
			n.markStale(why)
		case <-started:
			started = nil
			n.log.Info("serving", "dnode", n.host.Dnode(), "cluster", n.record.Identity().Cluster, "http", n.http.Addr())
			n.config.Ready()
			n.heartbeat()
		}
	}
}

// shutDown transfers leadership while the host still serves, so that statements in flight find
// the new leader, and then stops all components. After a component has failed, it stops the
// network first instead, so that other hosts take over at once even if the rest is slow to stop.
func (n *Node) shutDown(ctx context.Context) {
	if ctx.Err() == nil {
		n.components.stopOnly("network")
	} else if n.host != nil && !n.isStale() {
		if err := n.groups.HandOver(context.WithoutCancel(ctx)); err != nil {
			n.log.Info("leader transfer failed at shutdown; some groups have no master until another host is back", "err", err)
		}
		n.lagTracker.warn(n.log, n.nameOf)
	}
	n.components.stop()
	n.close()
	n.log.Info("stopped")
}
