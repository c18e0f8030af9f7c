package footprint

// GrowStack is for the beginning of a goroutine that is known to go deep. Go doubles a stack each time it is full, and
// then has to adjust every call on it; an empty one grows in one step, for a tenth of that.
//
//go:noinline
func GrowStack() {
	var room [5 << 10]byte // makes it 8 KiB
	use(room[:])
}

//go:noinline
func use([]byte) {}
