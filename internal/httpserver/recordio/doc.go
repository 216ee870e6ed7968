// Package recordio has what the HTTP API's readers and writers of records share: a topic's
// metadata, the common errors and the text form of cursors. Each job has a package below it:
//
//   - produce stores records, and resend a conflict.
//   - read returns pages of records, from a cursor or from a consumer group's offsets.
//   - search finds the records that match a filter.
//   - download returns the value of one record.
//   - scan fetches records for the last three, and render gives them their JSON forms.
//
// They are Kafka clients of the cluster, but use neither franz-go's consumer nor its producer. The
// consumer allocates whatever a broker sends and hides offset gaps. The producer fails a batch as a
// whole, and cannot tell a duplicate.
package recordio
