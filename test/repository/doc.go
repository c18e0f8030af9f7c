// Package repository checks the repository itself: the links and snippets of its pages, its maps of the code, the
// comments of its packages, and what the library adds to a user's build.
package repository
