// Package codes is the registry of the codes by which Healer names problems, and builds the errors and findings that
// carry them:
//
//	codes.New("pooler").On(node).Errorf("%s is a connection pooler", address)
//
// The folder registry has a text file for each topic. Its paragraphs are either Markdown for docs/reference/codes.md, or entries
// with these fields. An indented line continues the one before it.
//
//	code:    the code, which is declared once and never renamed
//	also:    instead of code, to explain a code again under another topic
//	meaning: what has happened, in Markdown
//	like:    instead of meaning and advice, the code above whose row of the reference this one shares
//	status:  degraded or critical, if a node's finding with this code makes the cluster so
//	remedy:  the standing remedy, which the program prints unless the caller has a more exact one
//	advice:  what the reference says instead of the remedy, in Markdown
//
// A link is written as ../FOLDER/PAGE.md, because entries appear on pages in different folders of the manual.
//
// go test ./internal/lab/doctest checks that the source uses exactly the registered codes. With -args -rewrite it writes the
// reference.
package codes
