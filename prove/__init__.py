"""`make prove`: produces all evidence for one code hash, and resumes from the files in results/."""
