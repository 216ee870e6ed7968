package httpserver

import "github.com/oncemq/oncemq/internal/cluster/node"

var (
	patched        = counter("oncemq_patched_total", "Corrupt ranges of segments (range) and snapshots (snapshot) that were repaired in place.", "kind")
	patchedEntries = counter("oncemq_patched_entries_total", "Log entries that were rewritten from other replicas.")
	scrubbedBytes  = counter("oncemq_scrub_bytes_total", "Bytes that the scrubber has read.")
	scrubFindings  = counter("oncemq_scrub_corrupt_files_total", "Corrupt segments and snapshots that the scrubber has found.")
	scrubCompleted = gauge("oncemq_scrub_completed_timestamp_seconds", "Unix time at which the scrubber last finished a pass, or 0.")
	writesHung     = gauge("oncemq_disk_writes_hung", "1 while the probe file could not be written and synced for 5 s, else 0. The node avoids leadership meanwhile.")
)

func (s sink) putRepair(v node.RepairStats) {
	s.put(patched, v.PatchedRanges, "range")
	s.put(patched, v.PatchedSnapshots, "snapshot")
	s.put(patchedEntries, v.PatchedEntries)
	s.put(scrubbedBytes, v.ScrubbedBytes)
	s.put(scrubFindings, v.ScrubFindings)
	s.put(scrubCompleted, v.ScrubCompleted/1000)
	s.put(writesHung, boolToInt(v.WritesHung))
}
