// Package nodetest runs real nodes on in-memory disks and an in-memory network, without a Kafka
// server.
//
// Open starts a single node, and StartCluster several. A cluster needs the virtual time of
// InBubble. MovingPartition, Corruptible, TightCluster and WALCrash add the data and the faults
// that many tests begin with. A helper that returns no error fails the test instead.
//
// A node given as an int is an index into Cluster.Nodes. One given as an int32 is a node ID, which
// is the index plus 1. Set NODE_TEST_LOG=1 to see the logs of a cluster's nodes.
//
// This package imports package node, so the tests of node and of its dependencies must use it from
// an external test package.
package nodetest
