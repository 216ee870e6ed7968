// Package recordio has the text form of the HTTP API's cursors. Each job on records has a package
// below it, which is a Kafka client of the cluster through package recordclient:
//
//   - produce stores records.
//   - read returns pages of records, from a cursor or from a consumer group's offsets.
//   - search finds the records that match a filter.
//   - download returns the value of one record.
//   - scan fetches records for the last three, and render gives them their JSON forms.
package recordio
