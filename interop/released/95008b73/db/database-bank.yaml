databaseName: bank
dataSources:
  ds_0: {url: "jdbc:mysql://primary.invalid:3306/bank", username: app, password: secret}
  ds_1: {url: "jdbc:mysql://replica.invalid:3306/bank", username: app, password: secret}
rules:
- !READWRITE_SPLITTING
  dataSourceGroups:
    bank: {writeDataSourceName: ds_0, readDataSourceNames: [ds_0, ds_1], followPrimary: true}
- !ENCRYPT
  tables:
    customer:
      columns:
        email:
          cipher: {name: email_cipher, encryptorName: aes}
          assistedQuery: {name: email_hash, encryptorName: md5}
  encryptors:
    aes: {type: AES, props: {aes-key-value: secret-of-tests, digest-algorithm-name: SHA-1}}
    md5: {type: MD5, props: {salt: salt-of-tests}}
- !MASK
  tables:
    customer: {columns: {phone: {maskAlgorithm: middle}}}
  maskAlgorithms:
    middle: {type: KEEP_FIRST_N_LAST_M, props: {first-n: 3, last-m: 4, replace-char: "*"}}
authority:
  users:
  - {user: ann@%, password: password-of-ann}
  - {user: root@localhost, password: password-of-root, admin: true}
  privilege: {type: DATABASE_PERMITTED, props: {user-database-mappings: "ann@%=bank"}}
props: {verify-rule-changes: false}
