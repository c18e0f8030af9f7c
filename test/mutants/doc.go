// Package mutants is drm's mutation test: it breaks one rule of the protocol at a time, and requires that a test fails.
//
// Each mutant names a rule, the source text that implements it, a replacement for that text, the test that must then
// fail, and a pattern for that test's output. Mutants are compiled with "go test -overlay", so the tree is never
// modified. It is an error if a mutant's text is not found exactly once, which keeps the tables in step with the code.
//
//	go test ./test/mutants                check that every mutant's text is found
//	… -mutants.since main                 run the mutants that are new or edited since a commit
//	… -timeout 0 -mutants.all             run all mutants
//	… -mutants.all -mutants.in sink       run the mutants whose tests are in a matching directory
package mutants
