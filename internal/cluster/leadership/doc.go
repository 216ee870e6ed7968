// Package leadership announces and moves the leadership of a node's replicas.
//
// Raft elects the leaders, and a leadertable.Table holds what one node knows about them. Gossip
// exchanges the rows of that table with the peers. Transfers hands leadership to other nodes, so
// that a shutdown or a move causes no election. The Balancer returns it to the preferred replicas
// once their nodes are back and stable, and gathers the leaders of a topic that is kept together.
package leadership
