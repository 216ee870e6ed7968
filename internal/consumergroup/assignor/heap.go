package assignor

// entry is a key and an ID in one word, so that entries compare by key and then by ID.
type entry int64

func newEntry(key, id int32) entry { return entry(key)<<32 | entry(id) }

func (e entry) key() int32 { return int32(e >> 32) }
func (e entry) id() int32  { return int32(e) }

// minHeap is a binary heap with the smallest entry at index 0.
type minHeap []entry

func (h minHeap) init() {
	for i := len(h)/2 - 1; i >= 0; i-- {
		h.down(i)
	}
}

// setTop replaces the key of the smallest entry.
func (h minHeap) setTop(key int32) {
	h[0] = newEntry(key, h[0].id())
	h.down(0)
}

func (h minHeap) down(i int) {
	for {
		child := 2*i + 1
		if child+1 < len(h) && h[child+1] < h[child] {
			child++
		}
		if child >= len(h) || h[i] <= h[child] {
			return
		}
		h[i], h[child] = h[child], h[i]
		i = child
	}
}
