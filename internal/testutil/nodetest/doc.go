// Package nodetest runs real nodes on in-memory disks and an in-memory network, without a Kafka
// server.
//
// Open starts a single node, and StartCluster several. A cluster needs the virtual time of
// InBubble. MovingPartition, Corruptible, TightCluster and WALCrash add the data and the faults
// that many tests begin with. A helper that returns no error fails the test instead.
//
// Nodes are always named by their IDs, which count from 1 and are int32, as in the metadata.
// Set NODE_TEST_LOG=1 to see the logs of a cluster's nodes.
//
// This package imports package node, so the tests of node and of its dependencies must use it from
// an external test package.
package nodetest
