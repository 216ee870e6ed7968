// Package server is the Kafka listener. It owns the connections, the dispatch table and Produce.
//
// Most other APIs are served by its subpackages fetch, sharefetch, groups, txns and admin, which
// share packages request and errcode. To add an API, see dispatchTable in api.go.
//
// On a listener with TLS or SASL, a connection is pending until it has its principal (login.go). A
// pending connection reaches no handler but ApiVersions, and has its own limits: it takes nothing
// from max.connections or the memory budgets. Package sasl has the mechanisms.
//
// Each connection has a reader goroutine that executes requests in arrival order. Only produce
// requests are pipelined: their batches enter the partitions' mailboxes in that order, and a writer
// goroutine sends the responses in the same order.
//
//	socket → frame → wire.ParseProduce → batch.CheckProduce → claim, Submit  (reader)
//	                                                   Done ← partition's goroutine
//	socket ← wire.ProduceEncoder ← one result per partition                  (writer)
//
// Any other request starts once all earlier responses are written. The reader executes it and
// writes the response.
//
//	socket → frame → wire.Measure → kmsg → handler → kmsg or wire.FetchEncoder → socket
//
// A connection above its quota is not read until it is within it again (throttle.go).
//
// A request above the size limits of package wire reaches no handler. It gets INVALID_REQUEST if
// its response can carry that, and closes the connection otherwise.
//
// The hard part is to keep one slow partition or client from stopping the others. A batch stays in
// memory until its partition commits it, so the producers of a partition without a majority would
// in time hold all memory. A batch therefore claims memory from a budget before it is submitted,
// and each partition, topic and connection can hold only a part of that budget, its allowance. If
// orders-0 stalls, its allowance fills up, and its further batches wait and then get a retriable
// error, while batches for other topics still find room. request.Budgets lists all budgets and the
// order that keeps them free of deadlocks.
//
// Invariants:
//
//  1. A connection's responses are written in request order.
//  2. A produce request is executed only if it was read completely. Each of its partitions then
//     gets exactly one result, independent of the others. No result says "not stored" about a batch
//     that a partition accepted: in doubt, the result is REQUEST_TIMED_OUT (7) or the connection is
//     closed without a response.
//  3. A batch stays in the buffer it was read into until the partition calls ReleaseBuffer; then
//     the buffer is reused. Nothing else refers to a frame once its request is parsed.
//  4. A connection's memory is limited: a frame by its API's size limit, the frame's buffer by the
//     bytes received so far, in-flight produce requests by count and bytes, and accepted batches by
//     their allowances. At a limit the connection is not read. Fetch sessions belong to no
//     connection and are limited as a whole, by count and bytes.
//  5. The memory of all connections together is limited (request.Budgets): requests, decoded
//     requests and responses. At a limit a request waits, before it is read or before its response
//     is built; it never fails. It waits for requests that do not wait for an earlier budget, or
//     for clients, and connReaper limits the wait for a client.
//  6. A connection is closed as idle only between requests, with none in flight.
//  7. A closed connection logs exactly one line with the reason. Exceptions: the client or network
//     closed it between requests or during a response, the server is stopping, or connReaper closed
//     it, which logs one summary line. These lines are rate-limited (Server.closeLog, and
//     loginLog for a connection without a valid login).
//  8. A client that hangs up holds its connection for a bounded time (callWatch). Every request that
//     it sent completely is still executed, as long as the responses can be written. If a quota
//     delays them, only those with acks=0 are, and few connections wait for that (lingeringMax).
//  9. Only accepted batches hold shared memory for as long as a Raft group takes, and their
//     partition, topic and connection each hold only an allowance (request.Budgets.Partitions). A
//     request that waits for a Raft group or for an allowance ends at its deadline or with its
//     connection, and within seconds if others wait for its memory. It then releases all that it
//     holds.
//  10. A panic on a reader goroutine ends only its connection, which releases all that it holds
//     (Config.Panics). The exceptions are a failed invariant, the submission of batches and the
//     handlers that change state (route).
//
// The package has no state outside Server and reads only the clock it is given; timers come from
// package time. What it needs from the node is declared in request/backend.go.
package server
