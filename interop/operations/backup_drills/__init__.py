"""The backup drills: a light mode of the operations test that compares the backups' status with their content.

`plan` draws steps from the table in `steps`. After each one, `judge` restores the moments that `status` calls
restorable, and compares them with the history. CONTRIBUTING.md explains how to run the drills.
"""
