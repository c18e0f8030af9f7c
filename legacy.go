package drm

import (
	"bytes"
	"encoding/json"
)

// decodeUnprefixedBytes loads a value without bytesPrefix into a []byte. That is base64 from encoding/json, or else
// JSON that release 0.2 has saved as a []byte.
func decodeUnprefixedBytes(stored []byte, into *[]byte) {
	if json.Unmarshal(stored, into) != nil {
		*into = bytes.Clone(stored)
	}
}
