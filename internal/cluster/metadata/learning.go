package metadata

import "strconv"

// KeyLearningNote is a hidden setting of a topic. It holds the settings revision at which its partitions
// were last asked to learn the idempotency keys of their records. It is set only from Version6 on.
const KeyLearningNote = "learn:dedup.by"

// KeyLearningRevision returns the value of the KeyLearningNote, or 0. It is 0 on a mirror, whose copier
// says which keys to learn.
func (t *Topic) KeyLearningRevision() uint64 {
	if t.IsMirror() {
		return 0
	}
	revision, _ := strconv.ParseUint(t.Settings[KeyLearningNote], 10, 64)
	return revision
}

// MayHaveLearnedKeys reports whether the topic may have idempotency keys that no keys frame lists.
func (t *Topic) MayHaveLearnedKeys() bool {
	_, promoted := t.Promotion()
	return promoted || t.IsMirror() || t.KeyLearningRevision() > 0
}
