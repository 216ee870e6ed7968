// Package brokerproc builds the oncemq binary and runs it as a child process, so that end-to-end
// and chaos tests can stop, kill and restart it. The broker does not import it.
//
//  1. Nothing sleeps for a fixed time: readiness is polled until the broker is ready, the process
//     exits or the caller's context is done.
//  2. Every started process is reaped: Done is closed when it exits, for whatever reason.
//  3. The tail of a process's output is kept for failure messages. A cluster also writes each
//     node's full output to a file.
//
// Cluster runs several nodes. Links are proxies in front of their peer listeners that cut or slow
// the traffic between nodes or lose its large packets, without any support from the binary. Disk
// faults need the test binary faultbroker; see package faultdisk.
package brokerproc
