// Package request holds what the Kafka request handlers share.
//
//   - Env is the per-server state: settings, node, memory budgets, buffers and metrics.
//   - Call is one request in progress. A handler responds with Call.Reply.
//   - Node and Partition (backend.go) are what handlers need from the rest of the broker, so
//     that they can be tested against fakes.
//   - Rule, Guard and TopicResolver apply the ACLs.
//   - TopicResolver and the leadership checks keep handlers from acting on stale metadata or as
//     a deposed leader.
//
// The handlers are in packages fetch, groups and admin, none of which imports another. Produce is
// in package server.
package request
