// Package requirements has the acceptance tests of pipes between clusters, and of clusters with two sites.
// Pipes are modelled on the replication of TDengine, IoTDB and DolphinDB, and two sites on TiDB's DR Auto-Sync.
//
// The tests run the real commands, and use only the interfaces of operators and clients. A host is a process
// only if the test sends it a signal or sets its clock. They do not measure speed and do not need root.
// Quick tests of pipes that need no command line are in node/pipes.
package requirements
