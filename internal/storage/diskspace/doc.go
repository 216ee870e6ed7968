// Package diskspace keeps a full disk from losing data or stopping the broker.
//
// A Monitor has two lines of defense. Below the low-water mark it reports the disk as full, and the
// caller rejects new batches before writing anything; accepted batches, DeleteRecords and topic
// deletion continue. If the disk fills up anyway, for example through another program, the failed
// writer parks and calls ReportFull. The Monitor then removes the reserve, a file that only
// occupies space, and has the writer retry. Everything resumes by itself when space is freed.
//
// Consumer groups must keep reading below the low-water mark, so their writes continue down to the
// free space floor, a quarter of the low-water mark. The rest is left to votes, metadata and
// deletion.
//
// A lack of inodes fails writes in the same way. The Monitor only reports it differently.
//
// Copies of replicas stop earlier than producers, at the copy margin above the low-water mark.
//
// Forecast says days ahead when the low-water mark will be reached, and which topics take the space.
//
// Invariants:
//
//  1. Each check finds the disk full if a writer is parked, if the free space is below the
//     low-water mark, or if a write failed within MinFullDuration. ReportFull takes effect at once,
//     and so does a Spend that reaches the low-water mark.
//  2. A full disk recovers only at 10% above the low-water mark.
//  3. Parked writers are retried at every check until they succeed, whatever the free space says.
//  4. The reserve is created only after EnableReserve, and only if it leaves 10% more than the
//     low-water mark free.
//  5. The Monitor's own I/O errors are logged. They never make the disk count as full.
//  6. Claims never take the free space below half the free space floor, and fail while writes fail.
//  7. On a full disk, writes that pass BeginWrite leave half the free space floor free, also of a
//     released reserve.
package diskspace
