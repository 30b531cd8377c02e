// Package bykey compares rows on all survivors, and makes those equal that differ.
package bykey
