// Package localreplicas keeps the replicas on one node in step with the metadata.
//
// Each partition has a Slot, which holds its local replica if there is one. The metadata group's
// loop must not wait for the disk, so Manager.Add and Manager.Remove only queue jobs, and the
// workers of Manager.Run carry them out. A job does not say which replica to open. The worker reads
// that from the newest placement while it holds the slot's lock, so a late or repeated job does no
// harm.
//
// At a start the node replays metadata that may be older than its files. Until Manager.EndReplay,
// the workers therefore open the replicas that exist, but create and retire none.
//
// The manager decides when a replica is opened or closed, and what a failure means. Its caller
// supplies the operations on the files, in a WorkerConfig. Other packages find the local replicas
// by partition in the Manager, and by Raft group in Members.
package localreplicas
