"""`make prove`: runs the long tests and measurements of a release, and resumes from the files in results/."""
