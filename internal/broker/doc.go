// Package broker assembles and runs a Kafka broker: node, group coordinator, Kafka listener, peer
// listener and HTTP server.
//
// Start runs a broker on the machine's files, clock and network. OpenCore is the layer below it,
// for simulations that supply their own; both run the same wiring.
//
// Invariants:
//
//  1. The package reads no flags or environment variables, has no global state and never exits the
//     process, so several brokers can run in one process.
//  2. All listeners are bound before the data directory is touched.
//  3. The HTTP server runs while the node opens, and /readyz reports 503 with the reason until
//     Start returns and from the moment Close is called.
//  4. Close stops the parts in reverse order: Kafka listener, coordinator, mover, node, HTTP server.
package broker
