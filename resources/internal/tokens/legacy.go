package tokens

// fillRefreshAt gives an access token of release 0.3, which stored no RefreshAt, one that follows from its expiry.
func (e *entry) fillRefreshAt() {
	if e.RefreshAt.IsZero() {
		e.RefreshAt = chooseRefreshTime(0, e.Expires)
	}
}
