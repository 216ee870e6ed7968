// Package faultproxy is a TCP proxy between Kafka clients and a broker that injects seeded network
// faults: lost responses, closed connections, delays and fragmentation. It is used to force
// retries.
//
// Either the broker advertises the proxy's address (Start), or the client connects to all brokers
// through the proxy's dialer (New), so nothing is rewritten. The proxy only knows that requests and
// responses are length-prefixed frames.
//
//  1. Frames are delivered in order and unchanged. As with TCP, nothing follows lost data in the
//     same direction of a connection.
//  2. A fault is counted when it has happened, not when it is drawn.
//  3. The faults of the n-th connection depend only on the seed, n and its frames. Which client
//     gets that connection is not deterministic.
//  4. An invalid frame length and an unreachable broker are not injected faults: they close the
//     connection and are reported by Err.
//  5. Every frame is checked against Options.MaxFrameBytes before it is allocated.
//  6. Close returns after all of the proxy's goroutines have exited.
//
// Data flow: client -> link.relayRequests -> broker -> link.relayResponses -> client.
package faultproxy
