// Package recordclient produces and fetches record batches as a Kafka client, for the commands, the
// HTTP API and the copier of mirrors.
//
// Produce and Fetch are one request to one node, and leave retries to their caller. Response walks
// over the fetched batches, and Span over their records. Log combines them for one topic, and follows
// its leaders. The packages below this one resend a conflict and manage a share group's queue.
//
// franz-go's consumer and producer do not fit these callers. The consumer allocates whatever a broker
// sends, and hides batches and offset gaps. The producer fails a batch as a whole, and cannot tell a
// duplicate.
package recordclient
