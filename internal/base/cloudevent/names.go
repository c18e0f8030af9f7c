package cloudevent

import (
	"crypto/sha256"
	"encoding/base32"
	"strconv"
	"strings"
)

// MaxIDLen limits the length of an ID, which is sent as webhook-id and is part of the signed content.
const MaxIDLen = 64

// ValidID reports whether every receiver can accept id.
func ValidID(id string) bool {
	if id == "" || len(id) > MaxIDLen {
		return false
	}
	for i := range len(id) {
		c := id[i]
		if (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '-' && c != '_' {
			return false
		}
	}
	return true
}

// IDOf returns the ID for a publisher's id: id itself if it is empty or every receiver can accept it, and otherwise an
// ID derived from it.
func IDOf(id string) string {
	if id == "" || ValidID(id) {
		return id
	}
	return DerivedID(id, 0)
}

// GeneratedIDPrefix is the prefix of generated and derived IDs.
const GeneratedIDPrefix = "evt_"

// DerivedID returns a valid ID that is a hash of name and rev.
func DerivedID(name string, rev int64) string {
	sum := sha256.Sum256([]byte(name + "\x00" + strconv.FormatInt(rev, 10)))
	return GeneratedIDPrefix + strings.ToLower(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(sum[:20]))
}

// MaxTopicLen limits the length of a topic name.
const MaxTopicLen = 128

// ValidTopic reports whether name is a valid topic name: letters, digits, dots, underscores and hyphens.
func ValidTopic(name string) bool {
	if name == "" || len(name) > MaxTopicLen {
		return false
	}
	for i := range len(name) {
		c := name[i]
		if (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '-' && c != '_' && c != '.' {
			return false
		}
	}
	return true
}
