package expr

import "fmt"

// The limits of a filled template, after escaping. Each of its expressions has limits, but it may have thousands.
const (
	// MaxHeadBytes limits a URL with its query, and the headers of one request together.
	MaxHeadBytes = 2 << 20
	// MaxTextBytes, plus InputSize, limits a body or a message.
	MaxTextBytes = 16 << 20
)

// The errors of a template that exceeds its limit.
var (
	ErrHeadTooLarge = fmt.Errorf("the placeholders make the URL or the headers larger than %d MiB", MaxHeadBytes>>20)
	ErrTextTooLarge = fmt.Errorf("the placeholders make the text more than %d MiB larger than their input", MaxTextBytes>>20)
)
