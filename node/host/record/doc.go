// Package record stores the identity of a data host and the list of its replicas. It also tells
// whether the machine has booted, and how the previous process has ended. It manages six
// small files at the top of the data directory:
//
//	host       the [Record]: identity, replicas, past starts and the last recovery
//	lock       keeps a second process out of the directory
//	sightings  the [Lineages]: the last seen start of each peer
//	view       a cache of the cluster metadata
//	boot       the last boot that a process has settled; see [IsNewBoot]
//	crash      evidence of how a process ends; see [WatchCrashes]
//
// Only the Record is essential. It is replaced atomically, and a change becomes visible only after
// it is durable. Readers never wait for the disk.
//
// A host is identified by the UUID of its data directory, so comments call that identity a
// "directory". Tags such as R42 cite docs/internals/quorum.md.
package record
