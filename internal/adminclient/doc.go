// Package adminclient reads the state of a cluster as a Kafka client, for the commands and the HTTP
// API. It prints nothing, and its JSON types are the output of both.
//
// Lists are requested in pages (AskInPages), from the partitions' leaders if necessary (AskLeaders).
// Each item gets its own result, so a node that is slow or down costs one timeout and only its own
// items. Failures collects the errors of those items. Call sends OnceMQ's own operations.
package adminclient
