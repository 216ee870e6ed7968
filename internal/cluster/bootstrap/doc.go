// Package bootstrap creates a cluster exactly once, gets later nodes admitted to it, and stores each
// node's identity.
//
// Identity is the identity file (identity.go, record.go, open.go). Bootstrap and HandleRequest are
// the two sides of the protocol (bootstrap.go, respond.go, admission.go). Messages are opaque
// bytes, and the caller transports them.
//
// All nodes start with the same list of founding voters ("founders"). A node with an empty data
// directory generates a disk ID and makes it durable before it sends anything. It is blank until it
// knows a cluster. The first founder polls all others. When all report in one round that they are
// blank and have the same list, it generates the cluster ID and makes it durable together with all
// disk IDs. The others poll every peer until one knows the cluster, and durably adopt it if it
// lists their own disk ID.
//
// There is never a second cluster. Only the first founder creates one, and reveals it only once it
// is durable. A second cluster could thus come only from F', the first founder F restarted on an
// emptied disk, and only after every peer has reported to F' that it is blank. Let N be the first
// node to adopt F's cluster after reporting blank to F'.
//
//   - If N sent its request before that report, it does not adopt: it notices that it has meanwhile
//     reported blank to a first founder with a different disk, and polls again.
//   - If N sent it afterward, the response was not from F, which stopped before F' started. The
//     responder adopted the cluster before N and so, N being the first, before F' polled it. Then
//     F' learned of the cluster and created none.
//
// A cluster ID that F never revealed is lost with F's disk, as is a cluster whose every informed
// founder was emptied, unless a later node makes itself known (IdentityConfig.MayFound). Crashes do
// not affect the argument: whatever a node reported is durable, and a response in flight is lost
// with the process that waits for it.
//
// A blank node may restart with another list or position, to correct a mistake. It has no state
// file and so has never voted. It takes a new disk ID, so its peers see an emptied directory, which
// the argument above covers; a cluster that was created with the old ID does not admit the new one.
// The new identity replaces the old one only when the node reports it to the first founder of the
// new list, or creates the cluster. A mistyped list that no peer shares thus destroys nothing.
// The first founder's polls prove every entry but its own, so it also waits for a peer's request.
// Otherwise a mistake in that entry would bind it to a cluster of which no peer can learn.
//
// Two lists that contain each other's first founder cannot both form a cluster. Each of the two
// creators must report being blank during the other's round and before its own creation, but a
// process has one list, so each creation would precede the other.
//
// The cluster starts at the highest version that every founder has reported, and each adopts that
// version with the cluster ID. A blank node that finds an existing cluster, and whose disk is not among
// the founders', applies for admission: as a new node, or in place of a silent one. A member commits
// the decision to the metadata under the applicant's durable disk ID, so after a crash on either
// side the same application gets the same result. The applicant writes its identity before its state
// file, and so has never voted until then.
//
// Invariants:
//
//  1. Whatever a founder has reported about itself to the first founder is durable.
//  2. A node is a member only with the disk that it had at bootstrap, or one that was admitted.
//  3. All founders of one list that know a cluster know the same one.
//  4. A node that knows a cluster never changes its node ID or disk ID, nor at version 1 its list.
//  5. A process that has applied for admission creates no cluster, and helps no founder to.
package bootstrap
