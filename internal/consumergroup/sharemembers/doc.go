// Package sharemembers makes a last attempt the only record that its member has in the cluster.
//
// A member of a share group has a session on each node that it reads from, and its client mixes
// their records. A slow worker could therefore run out of time before it reaches a last attempt that
// one node has sent alone, behind 500 records from another.
//
// Before a node delivers a last attempt, it therefore reserves the member. The other nodes then send
// the member no records, and reply whether it still has locks there. The member is idle once it has
// none on any node. The reservation lasts until the last attempt has ended.
//
// The other nodes keep a reservation only for a lease, which its node renews, so a crash or a lost
// message needs no recovery. A node that does not reply is left out, so that it cannot stop the last
// attempts of the others. A member may then get other records beside its last attempt.
//
// Invariants, among nodes that reply:
//
//  1. From when Reservation.Check returns Idle until the reservation ends, no other node begins a
//     delivery to the member, or finds it idle.
//  2. If several nodes reserve a member at once, one of them keeps its reservation.
package sharemembers
