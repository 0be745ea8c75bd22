/** A database that takes part in global transactions. */
interface Ledger {
    /** Runs phase one of a branch of the current transaction. It pauses before its local commit. */
    void book(Entry entry, Caller caller) throws Exception;
}
